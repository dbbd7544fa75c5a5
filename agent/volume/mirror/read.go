package mirror

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/damage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/runc/transfer"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

const (
	// maxReads limits the concurrent reads of snapshots on a node. Each needs a loop device, and
	// memory in the mirror process.
	maxReads = 4
	// readRequestTimeout is how long the mirror process may take to start or end a read.
	readRequestTimeout = time.Minute
	// processPoll is how often a read checks whether the mirror process has started.
	processPoll = 10 * time.Millisecond

	// snapshotDataDir is the directory of a volume's file system that Pods mount.
	snapshotDataDir = "data"
)

// ErrTooManyReads means that a read must be tried again after another has finished.
var ErrTooManyReads = fmt.Errorf("the node is already reading %d snapshots", maxReads)

var (
	errReadAtShutdown = errors.New("the node is shutting down")
	errReadTimeout    = errors.New("the node's mirror process did not answer in time")
)

// PackSnapshot writes a tar archive of a path in a snapshot, as [transfer.PackBeneath] does. After
// an error, the archive must not be used, even if it looks complete. After a [damage.Error], the other
// files are usable.
func (s *Supervisor) PackSnapshot(ctx context.Context, volume, snapshot, path string, w io.Writer) (notices []string, err error) {
	err = s.readAdmitted(ctx, volume, snapshot, func(e export) error {
		var err error
		notices, err = transfer.PackBeneath(contextWriter{ctx, w}, e.data, path)
		if err != nil {
			return err
		}

		report, err := e.damage(ctx)
		if err != nil {
			return err
		}
		report = report.Within(path)
		if len(report.Files) > 0 || report.Unnamed {
			return &damage.Error{Report: report}
		}
		return nil
	})
	return notices, err
}

// A contextWriter fails once its context is done.
type contextWriter struct {
	ctx context.Context
	w   io.Writer
}

func (c contextWriter) Write(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.w.Write(p)
}

// ReadSnapshot mounts a snapshot or a retired copy read-only, and calls read with the directory that
// the volume's Pods saw. volume and snapshot are IDs.
//
// The directory has no path. It holds untrusted symbolic links, so read must resolve names beneath
// it. read must close all files that it opens, and should return when ctx is done. Its results are
// valid only if ReadSnapshot returns nil, because the file system may hide a failure of its device.
func (s *Supervisor) ReadSnapshot(ctx context.Context, volume, snapshot string, read func(data *os.File) error) error {
	return s.readAdmitted(ctx, volume, snapshot, func(e export) error { return read(e.data) })
}

// readAdmitted implements ReadSnapshot.
func (s *Supervisor) readAdmitted(ctx context.Context, volume, snapshot string, read func(export) error) error {
	start, err := newRead(volume, snapshot)
	if err != nil {
		return err
	}
	if err := s.admitRead(); err != nil {
		return err
	}
	defer s.finishRead()

	return s.read(ctx, start, read)
}

// An activeRead is an export of the mirror process.
type activeRead struct {
	client *client // the export ends with this connection
	name   string
}

// read is like readAdmitted, without the limit on the number of reads.
func (s *Supervisor) read(ctx context.Context, start process.Read, read func(export) error) error {
	r, err := s.startRead(ctx, &start)
	if err != nil {
		return err
	}

	readErr := readDevice(process.ReadPath(s.cfg.RunDir, r.name), func(data, device *os.File) error {
		findDamage := func(ctx context.Context) (damage.Report, error) { return s.damageOfRead(ctx, r, device) }
		return read(export{data: data, device: device, damage: findDamage})
	})
	damaged, endErr := endRead(ctx, r.client, r.name)
	return cmp.Or(endErr, explainByDamage(readErr, damaged)) // a failure of the device is the cause of any other
}

// newRead returns the request that starts a read, without its name.
func newRead(volume, snapshot string) (process.Read, error) {
	if !filepath.IsLocal(volume) || strings.Contains(volume, "/") {
		return process.Read{}, fmt.Errorf("invalid volume ID %q", volume)
	}

	stamp, retired := strings.CutPrefix(snapshot, mirrorstate.RetiredPrefix)
	if !retired {
		return process.Read{Volume: volume, Snapshot: snapshot}, nil
	}

	if _, err := strconv.ParseUint(stamp, 10, 64); err != nil {
		return process.Read{}, fmt.Errorf("invalid snapshot ID %q", snapshot)
	}
	return process.Read{Retired: retiredPrefix + stamp + "-" + volume}, nil
}

// admitRead counts a read, which keeps the mirror process running until finishRead.
func (s *Supervisor) admitRead() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.unmounting {
		return errReadAtShutdown
	}
	if s.reads >= maxReads {
		return ErrTooManyReads
	}
	s.reads++
	s.wake.Notify()
	return nil
}

func (s *Supervisor) finishRead() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.reads--
	s.wake.Notify()
}

// startRead makes the mirror process export a snapshot. On a node with only retired copies, the process
// must start first, and the previous one may be about to exit. startRead sets start.Name.
func (s *Supervisor) startRead(ctx context.Context, start *process.Read) (*activeRead, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, readRequestTimeout, errReadTimeout)
	defer cancel()

	for {
		start.Name = rand.Text()
		r, err := s.tryStartRead(ctx, start)
		if !errors.Is(err, errNoProcess) {
			return r, err
		}

		if !sleep(ctx, processPoll) {
			return nil, context.Cause(ctx)
		}
	}
}

func (s *Supervisor) tryStartRead(ctx context.Context, start *process.Read) (*activeRead, error) {
	s.mu.Lock()
	client := s.client
	s.mu.Unlock()
	if client == nil {
		return nil, errNoProcess
	}

	if _, err := client.ask(ctx, process.Request{Read: start}); err != nil {
		// Both steps are needed only if the export has succeeded after all.
		_, _ = endRead(ctx, client, start.Name)
		_ = blockdev.Unmount(process.ReadPath(s.cfg.RunDir, start.Name))
		return nil, err
	}
	return &activeRead{client: client, name: start.Name}, nil
}

// endRead ends an export, and returns an error if its content may have been wrong. It sends the
// request even if ctx is done. damaged is described at process.Event.
func endRead(ctx context.Context, client *client, name string) (damaged []int64, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, readRequestTimeout, errReadTimeout)
	defer cancel()

	answer, err := client.ask(ctx, process.Request{Read: &process.Read{Name: name, End: true}})
	if errors.Is(err, errNoProcess) {
		return nil, errors.New("the connection to the node's mirror process ended during the read")
	}
	return answer.Damaged, err
}

// readDevice mounts an exported snapshot, and calls read with its data directory and the export.
func readDevice(path string, read func(data, device *os.File) error) error {
	export, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0) // os.Open would poll the file
	if err != nil {
		return errors.Join(&fs.PathError{Op: "open", Path: path, Err: err}, blockdev.Unmount(path))
	}
	device := os.NewFile(uintptr(export), "snapshot")
	defer device.Close()

	root, err := mountDevice(path)
	if err != nil {
		return err
	}
	defer root.Close()

	const flags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC
	fd, err := unix.Openat(int(root.Fd()), snapshotDataDir, flags, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: snapshotDataDir, Err: err}
	}
	data := os.NewFile(uintptr(fd), snapshotDataDir)
	defer data.Close()

	return read(data, device)
}

// mountDevice mounts an exported snapshot, and removes the export's path. Only the returned
// descriptor then keeps the mount, the loop device and the export alive.
func mountDevice(device string) (*os.File, error) {
	loop, attachErr := blockdev.Attach(device)
	if attachErr == nil {
		defer loop.Close()
	}

	unmountErr := blockdev.Unmount(device)
	if err := cmp.Or(attachErr, unmountErr); err != nil {
		return nil, err
	}
	return loop.MountReadOnly()
}

// removeReadDevices removes the exports of an earlier agent. One remains only if the agent and the
// mirror process were both killed while a read was starting.
func (s *Supervisor) removeReadDevices() error {
	paths, err := filepath.Glob(process.ReadPath(s.cfg.RunDir, "*"))
	for _, path := range paths {
		unmountErr := blockdev.Unmount(path)
		err = errors.Join(err, unmountErr)
	}
	return err
}
