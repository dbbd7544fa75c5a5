package shim

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// File names in a container's log directory.
const (
	PipeOut    = "stdout" // FIFOs, removed when the shim closes them; see [Dir.Pipe]
	PipeErr    = "stderr"
	LimitFile  = "limit"    // bytes to keep, in decimal
	OpenedFile = "open"     // exists once the shim is reading the FIFOs
	ClosedFile = "closed"   // exists once the log is complete
	Input      = "stdin"    // FIFO for the container's stdin, if it has one
	Terminal   = "terminal" // exists if the container has a terminal
	Console    = "console"  // socket on which the shim receives and hands out the terminal
	CurrentLog = "log"      // current frames
	RotatedLog = "log.1"    // frames before the last rotation
	EndMark    = ".end"     // logs/ID.end requests a drain and close
	InputEnd   = ".eof"     // logs/ID.eof requests that stdin be closed
)

// LogDir returns a container's log directory.
func (d Dir) LogDir(id string) string { return filepath.Join(d.Logs(), id) }

// pipes returns the in-memory directory for a container's FIFOs. A write to a FIFO updates the
// FIFO's inode, so a FIFO on a hung disk would block the container. FIFOs are in the log directory
// only if the shim or the agent is too old to use the in-memory directory.
func (d Dir) pipes(id string) string { return filepath.Join(d.Memory(), "pipes", id) }

// Pipe returns the path of a container's FIFO.
func (d Dir) Pipe(id, name string) string {
	if path := filepath.Join(d.pipes(id), name); exists(path) {
		return path
	}
	return filepath.Join(d.LogDir(id), name)
}

// RemovePipe removes a container's FIFO. Open descriptors remain usable.
func (d Dir) RemovePipe(id, name string) error {
	err := errors.Join(remove(filepath.Join(d.pipes(id), name)), remove(filepath.Join(d.LogDir(id), name)))
	_ = os.Remove(d.pipes(id)) // succeeds only once the last FIFO has been removed
	return err
}

// createPipeDir creates and returns the directory for a container's FIFOs. If there is no
// directory in memory, it returns tmp, the log directory that is being created.
func (d Dir) createPipeDir(id, tmp string) (string, error) {
	if !exists(d.Memory()) {
		return tmp, nil
	}
	return d.pipes(id), os.MkdirAll(d.pipes(id), 0o700)
}

// LogOptions configures a container's log and standard streams.
type LogOptions struct {
	Limit    int64 // bytes to keep; 0 selects [DefaultLogLimit], and -1 discards the output
	Input    bool  // create a stdin that the shim holds open
	Terminal bool  // use a terminal, held by the shim, instead of the three streams
}

// Streams holds a container's stdin, stdout and stderr. All are nil with a terminal, and stdin is
// nil unless it was requested.
type Streams [3]*os.File

// Close closes the streams.
func (s Streams) Close() {
	for _, f := range s {
		_ = f.Close() // f is nil or a FIFO
	}
}

// OpenLog atomically creates a container's log directory and returns the container's streams. The
// output FIFOs are open for both reading and writing, so writes never fail when the reading process
// dies. At worst, the FIFOs fill up after 1 MiB and block the container. Stdin is open only for
// reading, so that the container can see EOF.
func (d Dir) OpenLog(id string, opt LogOptions) (s Streams, err error) {
	if err := d.RemoveLog(id); err != nil {
		return s, err
	}
	if opt.Limit == 0 {
		opt.Limit = DefaultLogLimit
	}
	tmp := filepath.Join(d.Logs(), ".new-"+id)
	if err := os.RemoveAll(tmp); err != nil {
		return s, err
	}
	if err := os.Mkdir(tmp, 0o700); err != nil {
		return s, err
	}
	defer func() {
		if err != nil {
			s.Close()
			_ = errors.Join(os.RemoveAll(tmp), os.RemoveAll(d.pipes(id)))
		}
	}()
	if err := os.WriteFile(filepath.Join(tmp, LimitFile), strconv.AppendInt(nil, opt.Limit, 10), 0o600); err != nil {
		return s, err
	}
	if opt.Terminal {
		if err := os.WriteFile(filepath.Join(tmp, Terminal), nil, 0o600); err != nil {
			return s, err
		}
		return s, os.Rename(tmp, d.LogDir(id))
	}
	pipes, err := d.createPipeDir(id, tmp)
	if err != nil {
		return s, err
	}
	if s[1], err = createPipe(filepath.Join(pipes, PipeOut), syscall.O_RDWR); err != nil {
		return s, err
	}
	if s[2], err = createPipe(filepath.Join(pipes, PipeErr), syscall.O_RDWR); err != nil {
		return s, err
	}
	if opt.Input {
		if s[0], err = createPipe(filepath.Join(pipes, Input), syscall.O_RDONLY|syscall.O_NONBLOCK); err != nil {
			return s, err
		}
		if err := syscall.SetNonblock(int(s[0].Fd()), false); err != nil {
			return s, err
		}
	}
	return s, os.Rename(tmp, d.LogDir(id))
}

// EndInput asks the shim to close its end of a container's stdin. The container sees EOF once no
// other writer remains.
func (d Dir) EndInput(id string) error {
	if !exists(d.Pipe(id, Input)) {
		return nil
	}
	return os.WriteFile(d.LogDir(id)+InputEnd, nil, 0o600)
}

// createPipe creates and opens a FIFO. Programs expect writes to block when the pipe is full, so
// the file must stay in blocking mode and must not be registered with Go's poller.
func createPipe(path string, flags int) (*os.File, error) {
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		return nil, &os.PathError{Op: "mkfifo", Path: path, Err: err}
	}
	fd, err := syscall.Open(path, flags|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// AwaitLog waits until the shim is reading a container's output.
func (d Dir) AwaitLog(ctx context.Context, id string) error {
	return await(ctx, d.LogDir(id), func() bool { return exists(filepath.Join(d.LogDir(id), OpenedFile)) })
}

// EndLog asks the shim to drain and close a container's log, and waits for the shim to do so. If
// ctx is done first, for example because no shim is running, the log is marked as closed without
// being drained.
func (d Dir) EndLog(ctx context.Context, id string) error {
	dir := d.LogDir(id)
	closed := filepath.Join(dir, ClosedFile)
	if !exists(dir) || exists(closed) {
		return nil
	}
	mark := dir + EndMark
	if err := os.WriteFile(mark, nil, 0o600); err != nil {
		return err
	}
	err := await(ctx, dir, func() bool { return exists(closed) || !exists(dir) })
	if err == nil || !exists(dir) {
		return nil
	}
	return errors.Join(remove(mark), os.WriteFile(closed, nil, 0o600))
}

// RemoveLog deletes a container's log. It renames the directory first, so that the shim stops using
// the directory and cannot create new files in it.
func (d Dir) RemoveLog(id string) error {
	tmp := filepath.Join(d.Logs(), ".gone-"+id)
	err := os.Rename(d.LogDir(id), tmp)
	if errors.Is(err, fs.ErrExist) || errors.Is(err, syscall.ENOTEMPTY) {
		if err = os.RemoveAll(tmp); err == nil {
			err = os.Rename(d.LogDir(id), tmp)
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(os.RemoveAll(tmp), os.RemoveAll(d.pipes(id)), remove(d.LogDir(id)+EndMark), remove(d.LogDir(id)+InputEnd))
}

// ListLogs returns the IDs of the containers that have a log or FIFOs.
func (d Dir) ListLogs() ([]string, error) {
	entries, err := os.ReadDir(d.Logs())
	if err != nil {
		return nil, err
	}
	pipes, err := os.ReadDir(d.pipes(""))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var ids []string
	for _, e := range append(entries, pipes...) {
		if e.IsDir() && !strings.HasPrefix(e.Name(), ".") && !slices.Contains(ids, e.Name()) {
			ids = append(ids, e.Name())
		}
	}
	return ids, nil
}

func remove(path string) error {
	err := os.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
