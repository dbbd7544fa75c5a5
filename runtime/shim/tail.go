package shim

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

// A Tail reads a container's output in steps that never wait. Between steps it holds one open file
// and no read buffer, so one goroutine can follow all containers of a node.
type Tail struct {
	reader    reader
	lines     assembler
	started   bool
	truncated bool
}

// Tail returns a Tail that starts at a container's oldest retained output.
func (d Dir) Tail(id string) *Tail {
	return &Tail{reader: reader{ctx: context.Background(), dir: d.LogDir(id)}}
}

// TailState is the reason why [Tail.Read] returned.
type TailState int

const (
	TailCaughtUp TailState = iota // the container may write more
	TailBehind                    // the limit was reached
	TailEnded                     // the log is complete
)

var (
	errTailLimit = errors.New("read limit reached")
	tailBuffers  = sync.Pool{New: func() any { return new([2 * (HeaderLen + MaxFrame)]byte) }}
)

// Read calls the function each for the new lines. It stops after about limit bytes.
func (t *Tail) Read(limit int, each func(Line) error) (TailState, error) {
	r := &t.reader
	buffer, _ := tailBuffers.Get().(*[2 * (HeaderLen + MaxFrame)]byte)
	r.current.mem = buffer[:]
	t.lines.each = each
	defer func() {
		r.current.mem = nil
		r.current.buf = nil
		t.lines.each = nil
		tailBuffers.Put(buffer)
	}()
	closed := exists(filepath.Join(r.dir, ClosedFile))
	err := r.advance(func(stream byte, at time.Time, data []byte) error {
		if !t.started {
			t.started = true
			t.truncated = r.progress.pos.File > 0
		}
		if err := t.lines.add(stream, at, data); err != nil {
			return err
		}

		limit -= len(data)
		if limit <= 0 {
			return errTailLimit
		}
		return nil
	})
	switch {
	case errors.Is(err, errTailLimit):
		return TailBehind, nil
	case err != nil || !closed:
		return TailCaughtUp, err
	}
	return TailEnded, t.lines.flush(false)
}

// Truncated reports whether rotation had deleted output before the Tail read its first line.
func (t *Tail) Truncated() bool { return t.truncated }

// Close releases the open file.
func (t *Tail) Close() { t.reader.close() }

// A LogWatch reports new output of many containers through one inotify instance. The kernel allows
// each user only 128 instances by default.
type LogWatch struct {
	dir  Dir
	file *os.File

	mu    sync.Mutex
	fd    int // -1 after Close
	armed map[int32]string
}

// WatchLogs returns a LogWatch without containers.
func (d Dir) WatchLogs() (*LogWatch, error) {
	fd, err := syscall.InotifyInit1(syscall.IN_CLOEXEC | syscall.IN_NONBLOCK)
	if err != nil {
		return nil, os.NewSyscallError("inotify_init", err)
	}
	return &LogWatch{dir: d, fd: fd, file: os.NewFile(uintptr(fd), "inotify"), armed: map[int32]string{}}, nil
}

// Arm requests one report of the next change to a container's log. Reporting only once keeps a
// busy container from waking the caller for each write.
func (w *LogWatch) Arm(id string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	watch, err := syscall.InotifyAddWatch(w.fd, w.dir.LogDir(id), watchMask|syscall.IN_ONESHOT)
	if err != nil {
		return &os.PathError{Op: "watch", Path: w.dir.LogDir(id), Err: err}
	}
	w.armed[int32(watch)] = id
	return nil
}

// Run calls changed for each report until the LogWatch is closed.
func (w *LogWatch) Run(changed func(id string)) {
	buf := make([]byte, 4096)
	for {
		n, err := w.file.Read(buf)
		if err != nil {
			return
		}
		Events(buf[:n], func(watch int32, _ uint32, _ string) {
			w.mu.Lock()
			id, ok := w.armed[watch]
			delete(w.armed, watch)
			w.mu.Unlock()
			if ok {
				changed(id)
			}
		})
	}
}

// Close stops the LogWatch.
func (w *LogWatch) Close() error {
	w.mu.Lock()
	w.fd = -1
	w.mu.Unlock()
	return w.file.Close()
}
