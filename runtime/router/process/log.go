package process

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
)

// A Log is one of the router's logs.
//
// The router cannot create or rename files, but must limit the size of its logs even while no agent
// is running. Each log is therefore a pair of files, NAME.0.log and NAME.1.log, that the router
// opens at startup. When one file is full, the router truncates the other and continues there.
// Draining routers write to the same files.
type Log string

// The router's logs.
const (
	RouterLog Log = "router" // the router's own messages
	AccessLog Log = "access" // a line for each request, if enabled
)

const (
	logBuffer      = 1 << 20 // bytes; further lines are dropped while the disk is slow
	logBatchDelay  = 20 * time.Millisecond
	followInterval = 200 * time.Millisecond
	readChunk      = 64 << 10
)

// fileSize returns the size at which one of the log's files is full.
func (l Log) fileSize() int64 {
	if l == AccessLog {
		return 16 << 20
	}
	return 1 << 20
}

type logFiles struct {
	files [2]*os.File
	limit int64
}

const appendFlags = os.O_WRONLY | os.O_APPEND | os.O_CREATE

func openLogFiles(dir string, log Log, flags int) (*logFiles, error) {
	l := &logFiles{limit: log.fileSize()}
	for i := range l.files {
		f, err := os.OpenFile(filepath.Join(dir, fmt.Sprintf("%s.%d.log", log, i)), flags, 0o600)
		if err != nil {
			l.close()
			return nil, err
		}
		l.files[i] = f
	}
	return l, nil
}

func (l *logFiles) close() {
	for _, f := range l.files {
		f.Close()
	}
}

// newest returns the index of the file with the most recent lines, and its size.
func (l *logFiles) newest() (index int, size int64, err error) {
	a, errA := l.files[0].Stat()
	b, errB := l.files[1].Stat()
	if err := errors.Join(errA, errB); err != nil {
		return 0, 0, err
	}
	if a.Size() >= l.limit && (b.Size() < l.limit || b.ModTime().After(a.ModTime())) {
		return 1, b.Size(), nil
	}
	return 0, a.Size(), nil
}

func (l *logFiles) append(lines []byte) error {
	i, size, err := l.newest()
	if err != nil {
		return err
	}
	n, err := l.files[i].Write(lines)
	if size+int64(n) >= l.limit {
		err = errors.Join(err, l.files[1-i].Truncate(0))
	}
	return err
}

// A logWriter appends to a log in the background. Each Write must consist of whole lines.
type logWriter struct {
	name    Log
	files   *logFiles
	pending notify.Signal
	stop    chan struct{}
	done    chan struct{}

	mu      sync.Mutex
	buf     []byte
	dropped int
}

// openLog returns a writer for a log. The caller must start its run method.
func openLog(dir string, log Log) (*logWriter, error) {
	files, err := openLogFiles(dir, log, appendFlags)
	if err != nil {
		return nil, err
	}
	return &logWriter{name: log, files: files, pending: notify.New(), stop: make(chan struct{}), done: make(chan struct{})}, nil
}

// Write never waits for the disk and never fails.
func (w *logWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.buf)+len(p) > logBuffer {
		w.dropped += bytes.Count(p, []byte{'\n'})
	} else {
		w.buf = append(w.buf, p...)
	}
	w.pending.Notify()
	return len(p), nil
}

// run writes buffered lines until the writer is closed. It reports lost lines to log, once the disk
// accepts writes again.
func (w *logWriter) run(log *slog.Logger) {
	defer close(w.done)
	defer w.files.close()
	var batch []byte
	var lost int
	for stopped := false; !stopped; {
		select {
		case <-w.pending.C():
			time.Sleep(logBatchDelay)
		case <-w.stop:
			stopped = true
		}
		w.mu.Lock()
		batch, w.buf = w.buf, batch[:0]
		lost += w.dropped
		w.dropped = 0
		w.mu.Unlock()
		if err := w.files.append(batch); err != nil {
			lost += bytes.Count(batch, []byte{'\n'})
		} else if lost > 0 {
			log.Warn("dropped log lines because the disk was slow or full", "log", w.name, "lines", lost)
			lost = 0
		}
	}
}

// close waits until the buffered lines are written, but for no longer than timeout.
func (w *logWriter) close(timeout time.Duration) {
	close(w.stop)
	select {
	case <-w.done:
	case <-time.After(timeout):
	}
}

// LogOptions select the lines that ReadLog returns.
type LogOptions struct {
	Tail   int  // number of existing lines to return; negative for all
	Follow bool // also return new lines, until the context is done
}

// ReadLog reads a log in the router's directory, and calls fn with batches of whole lines, oldest
// first. A batch is valid only during the call. The log is empty if no router has run.
func ReadLog(ctx context.Context, dir string, log Log, opt LogOptions, fn func(lines []byte) error) error {
	l, err := openLogFiles(dir, log, os.O_RDONLY)
	for errors.Is(err, fs.ErrNotExist) {
		if !opt.Follow || !sleep(ctx, followInterval) {
			return nil
		}
		opt.Tail = -1 // all lines are new
		l, err = openLogFiles(dir, log, os.O_RDONLY)
	}
	if err != nil {
		return err
	}
	defer l.close()
	return l.read(ctx, opt, fn)
}

func (l *logFiles) read(ctx context.Context, opt LogOptions, fn func([]byte) error) error {
	i, offset, err := l.start(opt.Tail)
	if err != nil {
		return err
	}
	buf := make([]byte, readChunk)
	for ctx.Err() == nil {
		// Determine the newest file before reading. If file i is already the older one, it is
		// complete, so reaching its end means that no lines are missed.
		newest, size, err := l.newest()
		if err != nil {
			return err
		}
		if newest == i && size < offset { // the writer has overtaken this reader
			i = 1 - i
			offset = 0
		}
		n, err := l.files[i].ReadAt(buf, offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		end := bytes.LastIndexByte(buf[:n], '\n') + 1
		switch {
		case end > 0:
			if err := fn(buf[:end]); err != nil {
				return err
			}
			offset += int64(end)
		case n == len(buf) && n < logBuffer: // a long line
			buf = make([]byte, 2*n)
		case n == len(buf): // longer than any line that the router writes
			offset += int64(n)
		case i != newest:
			i = newest
			offset = 0
		case !opt.Follow || !sleep(ctx, followInterval):
			return nil
		}
	}
	return nil
}

// start returns the file and offset at which the given number of last lines begins. If lines is
// negative, it returns the start of the log.
func (l *logFiles) start(lines int) (index int, offset int64, err error) {
	newest, _, err := l.newest()
	if err != nil || lines < 0 {
		return 1 - newest, 0, err
	}
	buf := make([]byte, readChunk)
	for _, i := range []int{newest, 1 - newest} {
		info, err := l.files[i].Stat()
		if err != nil {
			return 0, 0, err
		}
		for end := info.Size(); end > 0; end -= readChunk {
			begin := max(end-readChunk, 0)
			n, err := l.files[i].ReadAt(buf[:end-begin], begin)
			if err != nil && !errors.Is(err, io.EOF) {
				return 0, 0, err
			}
			for n = bytes.LastIndexByte(buf[:n], '\n'); n >= 0; n = bytes.LastIndexByte(buf[:n], '\n') {
				if lines == 0 {
					return i, begin + int64(n) + 1, nil
				}
				lines--
			}
		}
	}
	return 1 - newest, 0, nil
}

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
