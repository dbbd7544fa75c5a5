package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

// walStore is the on-disk Raft log and stable store. A partial write can leave the raft-wal
// library's view of its files inconsistent with the disk. For example, if there is no space for the
// next segment, the full segment rejects every later append. After such a failure, walStore reopens
// the log before the next write. Reopening completes or rolls back the interrupted operation.
// Retryable errors (see isRetryable) do not cause a reopen by themselves.
type walStore struct {
	dir          string
	segmentBytes int // preallocated segment size in bytes
	log          *slog.Logger

	mu          sync.RWMutex
	wal         *wal.WAL // never nil, but closed if reopening failed
	closed      bool     // Close was called
	needsReopen bool     // the next write must reopen the log
	reopened    bool     // reopened and not appended to since; used only by the writer
}

func openWalStore(dir string, segmentBytes int, log *slog.Logger) (*walStore, error) {
	s := &walStore{dir: dir, segmentBytes: segmentBytes, log: log}
	var err error
	s.wal, err = s.open()
	return s, err
}

// open opens the log and syncs its directory. The explicit sync is needed because raft-wal syncs
// the directory only when it first appends to a segment that it has just created.
func (s *walStore) open() (*wal.WAL, error) {
	w, err := wal.Open(s.dir, wal.WithSegmentSize(s.segmentBytes), wal.WithLogger(newRaftLogger(s.log)), wal.WithMetaStore(new(walMeta)))
	if err != nil {
		return nil, fmt.Errorf("open log in %s: %w", s.dir, err)
	}
	if err := SyncDirs(s.dir); err != nil {
		_ = w.Close() // nothing was written
		return nil, err
	}
	return w, nil
}

// write runs do on the log. It is not safe for concurrent use; raft has a single writer.
func (s *walStore) write(do func(*wal.WAL) error) error {
	for attempt := 0; ; attempt++ {
		w, err := s.writable()
		if err != nil {
			return err
		}
		var errno syscall.Errno
		// These two errors result from an earlier failure and mean that nothing was written.
		fromEarlierFailure := func() bool { return errors.Is(err, wal.ErrSealed) || errors.Is(err, fs.ErrExist) }
		if err = do(w); err == nil || isRetryable(err) || !errors.As(err, &errno) && !fromEarlierFailure() {
			return err
		}
		s.markForReopen()
		if attempt > 0 || !fromEarlierFailure() {
			return err
		}
	}
}

func (s *walStore) markForReopen() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.needsReopen = true
}

// writable returns the log, after reopening it if necessary.
func (s *walStore) writable() (*wal.WAL, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.needsReopen || s.closed {
		return s.wal, nil
	}
	if err := s.wal.Close(); err != nil {
		return nil, fmt.Errorf("close log in %s: %w", s.dir, err)
	}
	w, err := s.open()
	if err != nil {
		return nil, err
	}
	s.log.Info("reopened Raft log after a failed write")
	s.wal = w
	s.needsReopen = false
	s.reopened = true
	return w, nil
}

func (s *walStore) current() *wal.WAL {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.wal
}

func (s *walStore) IsMonotonic() bool           { return true }
func (s *walStore) FirstIndex() (uint64, error) { return s.current().FirstIndex() }
func (s *walStore) LastIndex() (uint64, error)  { return s.current().LastIndex() }

func (s *walStore) GetLog(index uint64, log *raft.Log) error { return s.current().GetLog(index, log) }

func (s *walStore) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

// StoreLogs appends logs. Entries from a failed append may reappear after the log is reopened.
// StoreLogs deletes them first, because raft considers them unwritten and they may not be durable.
func (s *walStore) StoreLogs(logs []*raft.Log) error {
	return s.write(func(w *wal.WAL) error {
		if s.reopened && len(logs) > 0 {
			last, err := w.LastIndex()
			if err == nil && last >= logs[0].Index {
				err = w.DeleteRange(logs[0].Index, last)
			}
			if err != nil {
				return err
			}
		}
		err := w.StoreLogs(logs)
		s.reopened = s.reopened && err != nil
		return err
	})
}

func (s *walStore) DeleteRange(from, to uint64) error {
	return s.write(func(w *wal.WAL) error { return w.DeleteRange(from, to) })
}

func (s *walStore) Get(key []byte) ([]byte, error)       { return s.current().Get(key) }
func (s *walStore) GetUint64(key []byte) (uint64, error) { return s.current().GetUint64(key) }

func (s *walStore) Set(key, value []byte) error {
	return s.write(func(w *wal.WAL) error { return w.Set(key, value) })
}

func (s *walStore) SetUint64(key []byte, value uint64) error {
	return s.write(func(w *wal.WAL) error { return w.SetUint64(key, value) })
}

// Close closes the log.
func (s *walStore) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	if err := s.wal.Close(); err != nil {
		return fmt.Errorf("close log: %w", err)
	}
	return nil
}
