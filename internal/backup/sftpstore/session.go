package sftpstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pkg/sftp"
)

const (
	// stallTimeout is how long the server may stay silent while it has requests. It includes the time
	// for a disk to spin up and to sync a file.
	stallTimeout = 2 * time.Minute
	// cancelGrace is how long a canceled operation may take before its connection is closed. The library
	// cannot cancel a single request.
	cancelGrace = 2 * time.Second
	// parallelRequests of 32 KiB fill the 2 MiB window of an SSH channel.
	parallelRequests = 64
)

// ErrConnectionLost reports that the connection has ended, and could not be replaced in time.
var ErrConnectionLost = errors.New("the connection was lost")

// A session is one connection to the server.
type session struct {
	client *sftp.Client
	conn   io.ReadWriteCloser

	closed   atomic.Bool
	failure  atomic.Pointer[error] // the first error of conn
	received atomic.Uint64         // counts the reads from conn

	mu      sync.Mutex
	running int         // operations
	stall   *time.Timer // runs while there are operations
	idle    *time.Timer // runs while there are none; nil if the session stays open
	maxIdle time.Duration
}

func newSession(ctx context.Context, conn io.ReadWriteCloser, maxIdle time.Duration) (*session, error) {
	s := &session{conn: conn, maxIdle: maxIdle}
	err := s.run(ctx, func() (err error) {
		s.client, err = sftp.NewClientPipe(s, s, sftp.MaxConcurrentRequestsPerFile(parallelRequests))
		return err
	})
	if err != nil {
		s.abort()
		if failure := s.failure.Load(); failure != nil && !errors.Is(*failure, io.EOF) {
			return nil, *failure // a Dialer may finish its login in the first Read
		}
		return nil, fmt.Errorf("start SFTP: %w", err)
	}
	return s, nil
}

// Read never returns io.EOF, which the library would pass on as the end of a file.
func (s *session) Read(b []byte) (int, error) {
	n, err := s.conn.Read(b)
	s.received.Add(1)
	if err != nil {
		return n, s.fail(err)
	}
	return n, nil
}

// Write never returns io.EOF either.
func (s *session) Write(b []byte) (int, error) {
	n, err := s.conn.Write(b)
	if err != nil {
		return n, s.fail(err)
	}
	return n, nil
}

func (s *session) fail(err error) error {
	if !s.closed.Load() {
		s.failure.CompareAndSwap(nil, &err)
	}
	s.abort()
	return ErrConnectionLost
}

// Close completes the stream that the library requires.
func (s *session) Close() error {
	s.abort()
	return nil
}

// abort closes the connection, and so fails all requests.
func (s *session) abort() {
	if !s.closed.Swap(true) {
		s.conn.Close()
	}
}

// run calls op, which uses the connection. It returns ErrConnectionLost if op has failed with the session.
func (s *session) run(ctx context.Context, op func() error) error {
	s.begin()
	defer s.end()

	done := make(chan struct{})
	defer close(done)
	defer context.AfterFunc(ctx, func() {
		select {
		case <-done:
		case <-time.After(cancelGrace):
			s.abort()
		}
	})()

	err := op()
	if err != nil && s.closed.Load() {
		return ErrConnectionLost
	}
	return err
}

func (s *session) begin() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.running++
	if s.running > 1 {
		return
	}
	if s.idle != nil {
		s.idle.Stop()
	}
	s.watchForStall()
}

// watchForStall closes the session unless data arrives in time. The caller holds mu.
func (s *session) watchForStall() {
	before := s.received.Load()
	var timer *time.Timer
	timer = time.AfterFunc(stallTimeout, func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		switch {
		case s.running == 0 || s.stall != timer:
		case s.received.Load() == before:
			s.abort()
		default:
			s.watchForStall()
		}
	})
	s.stall = timer
}

func (s *session) end() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.running--
	if s.running > 0 {
		return
	}
	s.stall.Stop()
	if s.maxIdle > 0 {
		s.idle = time.AfterFunc(s.maxIdle, func() { s.abort() })
	}
}
