// Package sftpstore stores backups on an SFTP server.
//
// All operations share one connection, and keep many requests in flight. If the connection is lost, they
// are repeated on a new one. A file is written under a temporary name, synced and then renamed.
package sftpstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

const (
	retryPeriod = 5 * time.Minute
	firstRetry  = 250 * time.Millisecond
	maxRetry    = 15 * time.Second
)

// A Dialer logs in, and returns the stream of the SFTP subsystem. ctx applies only to the login. Close must
// interrupt Read and Write.
type Dialer func(ctx context.Context) (io.ReadWriteCloser, error)

// Config configures a Store.
type Config struct {
	Location Location
	Dial     Dialer
	// MaxIdle is how long an unused connection stays open. Zero means until Close.
	MaxIdle time.Duration
	// Retrying, if not nil, is called before each wait for a new connection.
	Retrying func(err error, wait time.Duration)
}

// A Store is a clusterbackup.Store in a directory of a server.
type Store struct {
	cfg Config

	dialing chan struct{} // a lock that can be awaited with a context
	current atomic.Pointer[session]

	marked atomic.Bool               // see RequireMark
	mark   atomic.Pointer[time.Time] // the modification time of the first mark that was seen
}

// New returns a Store. It connects when it is first used, and does not retry that first login.
func New(cfg Config) *Store { return &Store{cfg: cfg, dialing: make(chan struct{}, 1)} }

// RequireMark makes later operations fail unless the directory has a mark, and always the same one.
func (s *Store) RequireMark() { s.marked.Store(true) }

// Close closes the connection. A later operation opens another.
func (s *Store) Close() {
	if current := s.current.Load(); current != nil {
		current.abort()
	}
}

// Parallelism implements clusterbackup.DistantStore.
func (s *Store) Parallelism() int { return 4 }

func (s *Store) path(name string) string { return path.Join(s.cfg.Location.Path, name) }

func (s *Store) session(ctx context.Context) (*session, error) {
	select {
	case s.dialing <- struct{}{}:
		defer func() { <-s.dialing }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if current := s.current.Load(); current != nil && !current.closed.Load() {
		return current, nil
	}

	conn, err := s.cfg.Dial(ctx)
	if err != nil {
		return nil, err
	}
	next, err := newSession(ctx, conn, s.cfg.MaxIdle)
	if err != nil {
		return nil, err
	}
	s.current.Store(next)
	return next, nil
}

// do calls op, and calls it again on a new connection if the connection is lost.
func (s *Store) do(ctx context.Context, op func(*session) error) error {
	var deadline time.Time
	for wait := firstRetry; ; wait = min(2*wait, maxRetry) {
		retry, err := s.try(ctx, op)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}

		if deadline.IsZero() {
			deadline = time.Now().Add(retryPeriod)
		}
		err = fmt.Errorf("%s: %w", s.cfg.Location, err)
		if !retry || time.Now().After(deadline) {
			return err
		}

		if s.cfg.Retrying != nil {
			s.cfg.Retrying(err, wait)
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (s *Store) try(ctx context.Context, op func(*session) error) (retry bool, _ error) {
	if err := ctx.Err(); err != nil {
		return false, err
	}
	session, err := s.session(ctx)
	if err != nil {
		_, otherHost := errors.AsType[*HostKeyError](err)
		isFinal := otherHost || errors.Is(err, ErrKeyRefused) || errors.Is(err, context.Canceled)
		return s.current.Load() != nil && !isFinal, err
	}

	err = session.run(ctx, func() error { return op(session) })
	return errors.Is(err, ErrConnectionLost), err
}

// checkMark implements RequireMark. It tells marks apart by their times, which costs one request instead of
// three.
func (s *Store) checkMark(session *session) error {
	if !s.marked.Load() {
		return nil
	}
	info, err := session.client.Stat(s.path(clusterbackup.MarkFile))
	if errors.Is(err, fs.ErrNotExist) {
		return clusterbackup.ErrUnmarked
	}
	if err != nil {
		return err
	}

	written := info.ModTime()
	s.mark.CompareAndSwap(nil, &written)
	if !s.mark.Load().Equal(written) {
		return clusterbackup.ErrOtherDisk
	}
	return nil
}

// List implements clusterbackup.Store.
func (s *Store) List(ctx context.Context) ([]clusterbackup.Entry, error) {
	entries, err := clusterbackup.ListDirs(ctx, s.readDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	// Directories would be missing from the result if the disk had been unmounted meanwhile.
	if err := cmp.Or(s.do(ctx, s.checkMark), err); err != nil {
		return nil, err
	}
	return entries, nil
}

func (s *Store) readDir(ctx context.Context, dir string, match func(string) bool) (entries []fs.FileInfo, _ error) {
	err := s.do(ctx, func(session *session) (err error) {
		entries, err = session.client.ReadDir(s.path(dir))
		return err
	})
	if match != nil {
		entries = slices.DeleteFunc(entries, func(e fs.FileInfo) bool { return !match(e.Name()) })
	}
	return entries, err
}

// Remove implements clusterbackup.Store. It also removes the directories that become empty.
func (s *Store) Remove(ctx context.Context, name string) error {
	return s.do(ctx, func(session *session) error {
		if err := s.checkMark(session); err != nil {
			return err
		}
		if err := session.client.Remove(s.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove %s: %w", name, err)
		}
		s.removeEmptyDirs(session, name)
		return nil
	})
}

func (s *Store) removeEmptyDirs(session *session, removed string) {
	for _, dir := range clusterbackup.EmptiedDirs(removed) {
		if session.client.RemoveDirectory(s.path(dir)) != nil { // other files remain
			return
		}
	}
}
