package logfiles

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

const (
	// stampFormat keeps trailing zeros, so that timestamps have a fixed length and sort as text.
	stampFormat = "2006-01-02T15:04:05.000000000Z07:00"
	// maxSize is the size at which a file is rotated. One rotated file is kept, so that a collector
	// can finish reading it.
	maxSize = 10 << 20
	// flushInterval is the maximum time that a line stays buffered.
	flushInterval = 200 * time.Millisecond
	// tailSize is how much of an existing file is read to find the resume point. It exceeds the
	// length of the longest line.
	tailSize = 256 << 10
)

var errNotRegular = errors.New("not a regular file")

// A file is written by one goroutine and flushed by another.
type file struct {
	root *os.Root
	name string

	mu   sync.Mutex
	f    *os.File
	buf  *bufio.Writer
	size int64
	err  error // first flush error; returned by all later writes

	// The resume point in an existing file: the timestamp of its last line, and the number of lines
	// with that timestamp.
	last        time.Time
	linesAtLast int
}

// openFile opens a log file and resumes after its last line.
func openFile(root *os.Root, name string) (*file, error) {
	if err := root.MkdirAll(path.Dir(name), 0o755); err != nil {
		return nil, err
	}
	w := &file{root: root, name: name}
	if err := w.open(); err != nil {
		return nil, err
	}
	err := w.resume(w.f)
	if err == nil && w.last.IsZero() {
		err = w.resumeRotated()
	}
	if err != nil {
		_ = w.f.Close()
		return nil, err
	}
	return w, nil
}

func (w *file) open() error {
	f, err := w.root.OpenFile(w.name, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o640)
	if err != nil {
		return err
	}
	st, err := f.Stat()
	if err != nil || !st.Mode().IsRegular() {
		return errors.Join(err, f.Close(), errNotRegular)
	}
	w.f = f
	w.buf = bufio.NewWriterSize(f, 32<<10)
	w.size = st.Size()
	return nil
}

// resume finds the resume point in f. It truncates a partial last line in the current file.
func (w *file) resume(f *os.File) error {
	st, err := f.Stat()
	if err != nil || !st.Mode().IsRegular() {
		return errors.Join(err, errNotRegular)
	}
	from := max(0, st.Size()-tailSize)
	text := make([]byte, st.Size()-from)
	if _, err := f.ReadAt(text, from); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	complete := bytes.LastIndexByte(text, '\n') + 1
	if complete < len(text) && f == w.f {
		if err := f.Truncate(from + int64(complete)); err != nil {
			return err
		}
		w.size = from + int64(complete)
	}
	lines := strings.Split(strings.TrimSuffix(string(text[:complete]), "\n"), "\n")
	timestamp := func(line string) string {
		stamp, _, _ := strings.Cut(line, " ")
		return stamp
	}
	last := timestamp(lines[len(lines)-1])
	if w.last, err = time.Parse(stampFormat, last); err != nil {
		return nil //nolint:nilerr // no complete line
	}
	for i := len(lines) - 1; i >= 0 && timestamp(lines[i]) == last; i-- {
		w.linesAtLast++
	}
	return nil
}

// resumeRotated finds the resume point in the rotated file, for when the current file is empty.
func (w *file) resumeRotated() error {
	f, err := w.root.OpenFile(w.rotatedName(), os.O_RDONLY|syscall.O_NONBLOCK, 0) // do not block if a collector left a FIFO here
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	return w.resume(f)
}

// rotatedName returns the name of the previous file.
func (w *file) rotatedName() string { return w.name + ".1" }

// write appends a line or a fragment of a long line.
func (w *file) write(l container.LogLine) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		return w.err
	}
	if !w.last.IsZero() {
		if l.Time.Before(w.last) {
			return nil // already written
		}
		if l.Time.Equal(w.last) && w.linesAtLast > 0 {
			w.linesAtLast--
			return nil
		}
		w.last = time.Time{} // all later lines are new, even if the clock goes back
	}
	stream := " stdout"
	tag := " F "
	if l.Stderr {
		stream = " stderr"
	}
	if l.Partial {
		tag = " P "
	}
	text := l.Time.UTC().Format(stampFormat) + stream + tag
	w.size += int64(len(text) + len(l.Text) + 1)
	_, err1 := w.buf.WriteString(text)
	_, err2 := w.buf.Write(l.Text)
	if err := errors.Join(err1, err2, w.buf.WriteByte('\n')); err != nil {
		return err
	}
	if w.size < maxSize || l.Partial {
		return nil
	}
	return w.rotate()
}

func (w *file) rotate() error {
	if err := errors.Join(w.buf.Flush(), w.f.Close(), w.root.Rename(w.name, w.rotatedName())); err != nil {
		return err
	}
	return w.open()
}

func (w *file) flush() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = w.buf.Flush()
	}
	return w.err
}

func (w *file) flushLoop(ctx context.Context) {
	ticker := time.NewTicker(flushInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			_ = w.flush() // the next write returns the error
		}
	}
}

func (w *file) close() {
	_ = w.flush() // an error has already been reported, or the next writer will rewrite the lines
	w.mu.Lock()
	defer w.mu.Unlock()
	_ = w.f.Close()
}
