package shim

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// MaxLine is the maximum length of a Line's text in bytes. Longer lines are split.
const MaxLine = 16 << 10

// A Line is one line of output without its newline, or a fragment of a long line.
type Line struct {
	Time    time.Time
	Stream  byte
	Partial bool   // continued in the stream's next Line
	Text    []byte // valid until the callback returns
}

// ReadOptions selects which part of a container's output to read.
type ReadOptions struct {
	Since  time.Time // zero starts at the oldest retained line
	Tail   int64     // number of lines from the end; -1 for all
	Follow bool      // read until the shim closes the log
	Exact  bool      // a last line without a newline is partial even if the log is closed
}

// ReadLog calls the function each for every line of a container's output. It returns when the
// output is exhausted, the function returns an error, or ctx is done.
func (d Dir) ReadLog(ctx context.Context, id string, opt ReadOptions, each func(Line) error) error {
	r := &reader{ctx: ctx, dir: d.LogDir(id), since: opt.Since}
	defer r.close()
	closed, err := r.begin(opt.Follow)
	if err != nil {
		return err
	}
	files, err := r.open()
	if err != nil {
		return err
	}
	defer func() {
		for _, f := range files {
			_ = f.Close()
		}
	}()
	start, skip, err := r.findTail(files, opt.Tail)
	if err != nil {
		return err
	}
	var counter lineCounter
	lines := newAssembler(func(l Line) error {
		if counter.number(l) <= skip {
			return nil
		}
		l.Stream = min(l.Stream, Stderr) // notices are delivered on stderr
		return each(l)
	})
	if err := r.readFrom(files, start, lines.add); err != nil {
		return err
	}
	if opt.Follow {
		if err := r.follow(closed, lines.add); err != nil {
			return err
		}
		closed = true
	}
	return lines.flush(!closed || opt.Exact)
}

// A frameFunc receives the data of one frame. The data is valid until the function returns.
type frameFunc func(stream byte, t time.Time, data []byte) error

// FollowLog calls the function each with a container's raw output until the shim closes the log.
// The output is not split into lines. from selects whether retained output is included.
func (d Dir) FollowLog(ctx context.Context, id string, from LogStart, each func(stream byte, t time.Time, data []byte) error) error {
	r := &reader{ctx: ctx, dir: d.LogDir(id)}
	defer r.close()
	closed, err := r.begin(true)
	if err != nil {
		return err
	}
	files, err := r.open()
	if err != nil {
		return err
	}
	emit := func(stream byte, t time.Time, data []byte) error {
		for i, open := range r.progress.pos.Open {
			if stream == Rotated && open { // terminate the line, because the following output belongs to a different line
				if err := each(byte(i+1), t, []byte{'\n'}); err != nil {
					return err
				}
			}
		}
		return each(stream, t, data)
	}
	first := emit
	if from == FromNow {
		first = func(byte, time.Time, []byte) error { return nil }
	}
	for i, f := range files {
		c := cursor{file: f}
		err = errors.Join(err, r.read(&c, size(f), first))
		if i == len(files)-1 {
			r.current = c // closed with the reader
			break
		}
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return err
	}
	return r.follow(closed, emit)
}

// LogStart selects where FollowLog starts.
type LogStart int

// Start at the oldest retained output, or at the current end.
const (
	FromFirst LogStart = iota
	FromNow
)

const watchMask = syscall.IN_MODIFY | syscall.IN_CREATE | syscall.IN_MOVED_TO | syscall.IN_MOVE_SELF | syscall.IN_DELETE_SELF

// A reader reads the two files of a container's log.
type reader struct {
	ctx      context.Context
	dir      string
	since    time.Time
	watch    *Watch // nil if the log is not followed, or was closed from the start
	current  cursor // cursor in the newer file
	progress progress
}

// begin reports whether the log is complete. It watches the log only if that is needed to follow it,
// because closing a watch takes about 10 ms.
func (r *reader) begin(follow bool) (closed bool, err error) {
	marker := filepath.Join(r.dir, ClosedFile)
	if exists(marker) {
		return true, nil
	}
	if !follow {
		_, err := os.Stat(r.dir)
		return false, err
	}

	r.watch, err = NewWatch(r.dir, watchMask)
	if err != nil {
		return false, err
	}
	return exists(marker), nil // the log may have been closed before the watch began
}

func (r *reader) close() {
	if r.watch != nil {
		_ = r.watch.Close()
	}
	if r.current.file != nil {
		_ = r.current.file.Close()
	}
}

// open opens the log files and returns the older file first. It retries if the log is rotated while
// the files are being opened.
func (r *reader) open() ([]*os.File, error) {
	for {
		current, err := os.Open(filepath.Join(r.dir, CurrentLog))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		old, err := os.Open(filepath.Join(r.dir, RotatedLog))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			_ = current.Close()
			return nil, err
		}
		switch {
		case current == nil && old == nil:
			return nil, nil
		case current == nil:
			return []*os.File{old}, nil
		case old == nil && isFileAt(current, filepath.Join(r.dir, CurrentLog)):
			return []*os.File{current}, nil
		case old != nil && isFileAt(current, filepath.Join(r.dir, CurrentLog)):
			return []*os.File{old, current}, nil
		}
		_ = current.Close()
		_ = old.Close()
	}
}

// read passes the frames before offset end to emit. A negative end reads all frames.
func (r *reader) read(c *cursor, end int64, emit frameFunc) error {
	for end < 0 || c.off < end {
		first := c.off == 0
		h, data, err := c.next()
		if errors.Is(err, io.EOF) {
			return r.ctx.Err()
		}
		if err != nil {
			return err
		}

		data = r.progress.advance(h, data, first)
		if len(data) == 0 {
			continue
		}
		t := time.Unix(0, h.Time)
		if t.Before(r.since) {
			r.progress.skipLine(h.Stream)
			continue
		}
		if err := emit(h.Stream, t, data); err != nil {
			return err
		}
	}
	return r.ctx.Err()
}

// While a container writes continuously, its log is read once per pollInterval. Output that follows
// an idle period is delivered immediately.
const (
	pollInterval  = 10 * time.Millisecond
	idleThreshold = 50 * time.Millisecond
)

// follow reads until the log is closed or its directory is removed. It checks whether the log is
// closed before each read, so that it misses no output.
func (r *reader) follow(closed bool, emit frameFunc) error {
	var last time.Time
	for {
		if err := r.advance(emit); err != nil {
			return err
		}
		if closed || !exists(r.dir) {
			return nil
		}
		if err := r.watch.Wait(r.ctx); err != nil {
			return err
		}
		if time.Since(last) < idleThreshold {
			if err := r.sleep(pollInterval); err != nil {
				return err
			}
		}
		last = time.Now()
		closed = exists(filepath.Join(r.dir, ClosedFile))
	}
}

func (r *reader) sleep(d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-r.ctx.Done():
		return r.ctx.Err()
	case <-t.C:
		return nil
	}
}

// advance reads to the end of the newest file, following any rotation.
func (r *reader) advance(emit frameFunc) error {
	for {
		rotated := r.current.file == nil || !isFileAt(r.current.file, filepath.Join(r.dir, CurrentLog))
		if r.current.file != nil {
			if err := r.read(&r.current, -1, emit); err != nil {
				return err
			}
		}
		if !rotated {
			return nil
		}
		files, err := r.open()
		if err != nil || len(files) == 0 {
			return err
		}
		if len(files) == 2 && r.current.file != nil && sameFile(files[0], r.current.file) {
			_ = files[0].Close() // already read to the end
			files = files[1:]
		}
		if len(files) == 1 && r.current.file != nil && sameFile(files[0], r.current.file) {
			_ = files[0].Close() // rotated, but the new file does not exist yet
			return nil
		}
		if r.current.file != nil {
			_ = r.current.file.Close()
		}
		r.current = cursor{file: files[0]}
		for _, f := range files[1:] {
			_ = f.Close() // reopened in the next iteration
		}
	}
}

func size(f *os.File) int64 {
	if info, err := f.Stat(); err == nil {
		return info.Size()
	}
	return 0
}

func isFileAt(f *os.File, path string) bool {
	a, err1 := f.Stat()
	b, err2 := os.Stat(path)
	return err1 == nil && err2 == nil && os.SameFile(a, b)
}

func sameFile(f, g *os.File) bool {
	a, err1 := f.Stat()
	b, err2 := g.Stat()
	return err1 == nil && err2 == nil && os.SameFile(a, b)
}
