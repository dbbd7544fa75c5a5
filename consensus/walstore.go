package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"

	"github.com/skein-dev/skein/consensus/logcheck"
	"github.com/skein-dev/skein/consensus/logscan"
)

// walStore is the on-disk Raft log and stable store. A partial write can leave the raft-wal
// library's view of its files inconsistent with the disk. For example, if there is no space for the
// next segment, the full segment rejects every later append. After such a failure, walStore reopens
// the log before the next write. Reopening completes or rolls back the interrupted operation.
// Retryable errors (see isRetryable) do not cause a reopen by themselves.
type walStore struct {
	dir          string // of all stores
	segmentBytes int    // preallocated segment size in bytes
	log          *slog.Logger
	mark         *logcheck.WatermarkFile

	// A check that holds both locks sees no write in progress. Writers share the first.
	writing    sync.RWMutex
	committing sync.Mutex

	damage  atomic.Pointer[DamageError] // the first damage found since the log was opened
	damaged chan struct{}               // closed when damage is set

	mu          sync.RWMutex
	wal         *wal.WAL // never nil, but closed if reopening failed
	closed      bool     // Close was called
	needsReopen bool     // the next write must reopen the log
	reopened    bool     // reopened and not appended to since; used only by the writer
}

// openWalStore opens the log of the stores in dir, which report describes as intact.
func openWalStore(dir string, segmentBytes int, report *logcheck.Report, mark *logcheck.WatermarkFile, log *slog.Logger) (*walStore, error) {
	s := &walStore{dir: dir, segmentBytes: segmentBytes, log: log, mark: mark, damaged: make(chan struct{})}
	var err error
	if s.wal, err = s.open(report); err != nil {
		return nil, err
	}

	current := report.Watermark()
	last, err := s.wal.LastIndex()
	if err == nil && last > 0 {
		var entry raft.Log
		err = s.wal.GetLog(last, &entry)
		current.Log = logscan.Position{Term: entry.Term, Index: last}
	}
	if err != nil {
		return nil, errors.Join(err, s.wal.Close())
	}
	if err := mark.Commit(func(w *logcheck.Watermark) { *w = current }); err != nil {
		log.Warn("failed to record the end of the Raft log", "err", err) // a full disk must not prevent the start
	}
	return s, nil
}

// open opens the log and syncs its directory. The explicit sync is needed because raft-wal syncs
// the directory only when it first appends to a segment that it has just created.
func (s *walStore) open(report *logcheck.Report) (*wal.WAL, error) {
	dir := filepath.Join(s.dir, logcheck.LogName)
	if err := s.settle(dir, report.Tail); err != nil {
		return nil, fmt.Errorf("open log in %s: %w", dir, err)
	}

	meta := &walMeta{tail: report.Tail, committing: &s.committing}
	w, err := wal.Open(dir, wal.WithSegmentSize(s.segmentBytes), wal.WithLogger(newRaftLogger(s.log)), wal.WithMetaStore(meta),
		wal.WithSegmentFiler(newVerifyingFiler(dir, report.Log, s.setDamage)))
	if err != nil {
		_ = meta.Close() // releases the lock, which the library keeps after an error
		if errors.Is(err, wal.ErrCorrupt) {
			return nil, &DamageError{Findings: []string{fmt.Sprintf("%s: %v", dir, err)}}
		}
		return nil, fmt.Errorf("open log in %s: %w", dir, err)
	}
	if err := SyncDirs(dir); err != nil {
		_ = w.Close() // nothing was written
		return nil, err
	}
	return w, nil
}

// settle makes the verified content of the log durable, because the previous process may have been
// killed before it synced its last write. It also erases the rest of the last segment. The library
// would otherwise take the remains of torn writes for entries, if they happen to line up.
func (s *walStore) settle(dir string, tail *logscan.Segment) error {
	if tail == nil {
		return nil
	}
	meta, err := os.Open(filepath.Join(dir, metadb.FileName))
	if err != nil {
		return err
	}
	defer meta.Close()
	file, err := os.OpenFile(filepath.Join(dir, tail.Name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()

	if torn := tail.Used - tail.End; torn > 0 {
		s.log.Info("discarding an incomplete write at the end of the Raft log", "file", tail.Name, "bytes", torn)
		if _, err := file.WriteAt(make([]byte, torn), tail.End); err != nil {
			return err
		}
	}
	return errors.Join(file.Sync(), meta.Sync())
}

// reopen verifies the log, which must be closed, and opens it.
func (s *walStore) reopen() (*wal.WAL, error) {
	report, err := logcheck.Check(s.dir, Evidence{})
	if err != nil {
		return nil, err
	}
	if len(report.Findings) > 0 {
		damage := &DamageError{Findings: report.Findings}
		s.setDamage(damage)
		return nil, damage
	}
	return s.open(report)
}

// write runs do on the log. It is not safe for concurrent use; raft has a single writer.
func (s *walStore) write(do func(*wal.WAL) error) error {
	s.writing.RLock()
	defer s.writing.RUnlock()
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
	w, err := s.reopen()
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
		if err == nil && len(logs) > 0 {
			last := logs[len(logs)-1]
			s.mark.Raise(func(m *logcheck.Watermark) { m.Log = logscan.Position{Term: last.Term, Index: last.Index} })
		}
		return err
	})
}

// DeleteRange deletes nothing from a damaged log, so that its files can be kept.
func (s *walStore) DeleteRange(from, to uint64) error {
	if damage := s.damage.Load(); damage != nil {
		return damage
	}
	return s.write(func(w *wal.WAL) error {
		last, err := w.LastIndex()
		if err == nil && from <= last && last <= to {
			err = s.mark.Commit(func(m *logcheck.Watermark) { m.Log = logscan.Position{} })
		}
		if err != nil {
			return err
		}
		return w.DeleteRange(from, to)
	})
}

func (s *walStore) Get(key []byte) ([]byte, error)       { return s.current().Get(key) }
func (s *walStore) GetUint64(key []byte) (uint64, error) { return s.current().GetUint64(key) }

// Set stores a value. Raft stores the candidate of a vote after its term, and then grants the vote.
// The watermark must have the vote by then, because bbolt silently loses its last transaction if a
// meta page is damaged.
func (s *walStore) Set(key, value []byte) error {
	return s.write(func(w *wal.WAL) error {
		if err := w.Set(key, value); err != nil || string(key) != logcheck.KeyCandidate {
			return err
		}
		term, err := w.GetUint64(voteTermKey)
		if err != nil {
			return err
		}
		return s.mark.Commit(func(m *logcheck.Watermark) {
			m.VoteTerm = term
			m.VoteSum = logscan.Checksum(value)
		})
	})
}

func (s *walStore) SetUint64(key []byte, value uint64) error {
	return s.write(func(w *wal.WAL) error {
		if string(key) != logcheck.KeyTerm {
			return w.SetUint64(key, value)
		}

		setTerm := func(m *logcheck.Watermark) { m.Term = value }
		if value == 0 { // undoPartialBootstrap lowers the term
			if err := s.mark.Commit(setTerm); err != nil {
				return err
			}
		}
		if err := w.SetUint64(key, value); err != nil {
			return err
		}
		s.mark.Raise(setTerm)
		return nil
	})
}

// Close closes the log.
func (s *walStore) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil
	}
	s.closed = true
	if err := errors.Join(s.wal.Close(), s.mark.Close()); err != nil {
		return fmt.Errorf("close log: %w", err)
	}
	return nil
}
