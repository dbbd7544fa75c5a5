package sftpstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"sync"

	"github.com/pkg/sftp"
)

const (
	// firstChunk is read alone from a file of unknown size, because most such files are small.
	firstChunk = 64 << 10
	chunkSize  = 512 << 10
	// readAhead chunks are more than the 2 MiB window of an SSH channel.
	readAhead = 6
)

var chunkBuffers = sync.Pool{New: func() any { return new([chunkSize]byte) }}

// Open implements clusterbackup.Store.
func (s *Store) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	return s.open(ctx, name, 0, math.MaxInt64)
}

// OpenRange implements clusterbackup.Store.
func (s *Store) OpenRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	return s.open(ctx, name, offset, offset+length)
}

func (s *Store) open(ctx context.Context, name string, start, end int64) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	r := &reader{ctx: ctx, cancel: cancel, store: s, name: name, next: start, end: end}
	err := s.do(ctx, func(session *session) error {
		_, err := r.fileIn(session)
		return err
	})
	if err != nil {
		cancel()
		return nil, err
	}
	return r, nil
}

// A reader requests several chunks of a file ahead of its caller.
type reader struct {
	ctx    context.Context // io.Reader has no parameter for it
	cancel context.CancelFunc
	store  *Store
	name   string

	next, end int64    // the range that has not been requested
	pending   []*chunk // in the order of the file
	requests  sync.WaitGroup

	mu      sync.Mutex
	session *session // in which file is open
	file    *sftp.File
}

type chunk struct {
	done   chan struct{}
	buf    []byte
	unread []byte
	err    error // io.EOF if the file ends in this chunk
}

func newChunk(length int64) *chunk {
	c := &chunk{done: make(chan struct{})}
	if length == chunkSize {
		c.buf = chunkBuffers.Get().(*[chunkSize]byte)[:]
	} else {
		c.buf = make([]byte, length)
	}
	return c
}

func (c *chunk) release() {
	if len(c.buf) == chunkSize {
		chunkBuffers.Put((*[chunkSize]byte)(c.buf))
	}
}

// fileIn returns the file, and opens it again if the connection was replaced.
func (r *reader) fileIn(session *session) (*sftp.File, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.session == session {
		return r.file, nil
	}

	f, err := session.client.Open(r.store.path(r.name))
	if errors.Is(err, fs.ErrNotExist) {
		err = cmp.Or(r.store.checkMark(session), err) // a file on a missing disk is not lost
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", r.name, err)
	}
	r.session = session
	r.file = f
	return f, nil
}

func (r *reader) Read(b []byte) (int, error) {
	for {
		r.fillQueue()
		if len(r.pending) == 0 {
			return 0, io.EOF
		}

		c := r.pending[0]
		<-c.done
		if len(c.unread) > 0 {
			n := copy(b, c.unread)
			c.unread = c.unread[n:]
			return n, nil
		}
		if c.err != nil {
			return 0, c.err
		}
		r.pending = r.pending[1:]
		c.release()
	}
}

func (r *reader) fillQueue() {
	if r.end == math.MaxInt64 {
		if r.next == 0 {
			r.request(firstChunk)
		}
		if r.next == firstChunk && len(r.pending) > 0 {
			return
		}
	}
	for len(r.pending) < readAhead && r.next < r.end {
		r.request(min(chunkSize, r.end-r.next))
	}
}

func (r *reader) request(length int64) {
	c := newChunk(length)
	offset := r.next
	r.next += length
	r.pending = append(r.pending, c)

	r.requests.Go(func() {
		defer close(c.done)
		c.unread, c.err = r.readAt(c.buf, offset)
	})
}

func (r *reader) readAt(buf []byte, offset int64) ([]byte, error) {
	var n int
	err := r.store.do(r.ctx, func(session *session) error {
		f, err := r.fileIn(session)
		if err != nil {
			return err
		}
		if n, err = f.ReadAt(buf, offset); errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})

	switch {
	case err != nil:
		return nil, err
	case n < len(buf):
		return buf[:n], io.EOF
	}
	return buf, nil
}

// Close does not wait for the server.
func (r *reader) Close() error {
	pending := r.pending
	r.pending = nil
	r.end = 0

	go func() {
		// Canceling slow requests would close the connection, which other operations share.
		r.requests.Wait()
		r.cancel()
		for _, c := range pending {
			c.release()
		}
		_ = r.session.run(context.WithoutCancel(r.ctx), r.file.Close) // nothing was written
	}()
	return nil
}
