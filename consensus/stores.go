package consensus

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/consensus/logcheck"
)

// segmentSize is the preallocated size of a log segment. It is small because most nodes write
// little. Entries may be larger than a segment.
const segmentSize = 4 << 20

// Stores holds a Node's persistent state.
type Stores struct {
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	Closer    io.Closer // closes all stores

	files *walStore // nil unless the stores are on disk
}

// Evidence is what a node's other files prove about its stores.
type Evidence = logcheck.Evidence

// A DamageError reports that the files of the stores are damaged.
type DamageError struct{ Findings []string }

func (e *DamageError) Error() string { return "the Raft log is damaged: " + e.Summary() }

// Summary returns the first finding, and the number of the others.
func (e *DamageError) Summary() string {
	if more := len(e.Findings) - 1; more > 0 {
		return fmt.Sprintf("%s, and %d more", e.Findings[0], more)
	}
	return e.Findings[0]
}

// OpenStores is like OpenStoresWith, without evidence.
func OpenStores(dir string, log *slog.Logger) (*Stores, error) {
	return OpenStoresWith(dir, Evidence{}, log)
}

// OpenStoresWith opens the stores in dir, which it creates with mode 0700 if necessary. It blocks
// while another process has them open. Close them after Node.Run returns.
//
// It verifies the files first, and repairs damage by which nothing is lost. For other damage it
// returns a *DamageError, and has changed nothing.
func OpenStoresWith(dir string, evidence Evidence, log *slog.Logger) (*Stores, error) {
	return openStores(dir, segmentSize, evidence, log)
}

func openStores(dir string, segment int, evidence Evidence, log *slog.Logger) (_ *Stores, err error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	_, err = os.Stat(dir)
	isNew := errors.Is(err, fs.ErrNotExist)
	unlock := func() {}
	if !isNew {
		if unlock, err = lock(dir); err != nil {
			return nil, err
		}
	}
	defer func() {
		if err != nil {
			unlock()
		}
	}()
	report, err := verifyStores(dir, segment, evidence, log)
	if err != nil {
		return nil, err
	}

	snapshotDir := filepath.Join(dir, logcheck.SnapshotsName)
	for _, d := range []string{filepath.Join(dir, logcheck.LogName), snapshotDir} {
		if err := os.MkdirAll(d, 0o700); err != nil {
			return nil, fmt.Errorf("create Raft directory: %w", err)
		}
	}
	if isNew { // there was no directory to lock
		unlockNew, err := lock(dir)
		if err != nil {
			return nil, err
		}
		unlock = unlockNew
	}

	mark, err := logcheck.OpenWatermark(dir)
	if err != nil {
		return nil, err
	}
	// A file is durable only if its parent directories have been synced too.
	if err := SyncDirs(filepath.Dir(dir), dir, snapshotDir); err != nil {
		return nil, errors.Join(err, mark.Close())
	}

	w, err := openWalStore(dir, segment, report, mark, log)
	if err != nil {
		return nil, errors.Join(err, mark.Close())
	}
	snaps, err := openSnapFiles(dir, w, log) // after the WAL, whose lock excludes other processes
	if err != nil {
		return nil, errors.Join(err, w.Close())
	}
	closer := closeFunc(func() error {
		defer unlock()
		return w.Close()
	})
	return &Stores{Log: w, Stable: w, Snapshots: snaps, Closer: closer, files: w}, nil
}

type closeFunc func() error

func (f closeFunc) Close() error { return f() }

// verifyStores returns the report of intact stores, after repairing them if necessary.
func verifyStores(dir string, segment int, evidence Evidence, log *slog.Logger) (*logcheck.Report, error) {
	if err := finishReplacement(dir); err != nil {
		return nil, err
	}
	// Releases up to 0.6.0 hold only this lock, through bbolt.
	unlock, err := lock(filepath.Join(dir, logcheck.LogName, metadb.FileName))
	if err != nil {
		return nil, err
	}
	defer unlock()

	report, err := logcheck.Check(dir, evidence)
	if err != nil {
		return nil, err
	}
	if report.Repairable {
		damage := &DamageError{Findings: report.Findings}
		kept, err := rebuildStores(dir, segment, report, log)
		if err != nil {
			log.Error("failed to repair the Raft log", "err", err)
			return nil, damage
		}
		log.Warn("repaired the damaged Raft log from its intact files", "damage", damage.Findings, "kept", kept)

		if report, err = logcheck.Check(dir, evidence); err != nil {
			return nil, err
		}
	}
	if len(report.Findings) > 0 {
		return nil, &DamageError{Findings: report.Findings}
	}

	for _, warning := range report.Warnings {
		log.Warn("ignoring damage that does not affect the Raft log", "damage", warning)
	}
	return report, nil
}

// lock waits for an exclusive lock on a file or directory, if it exists.
func lock(path string) (unlock func(), _ error) {
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("lock the Raft log: %w", err)
	}
	if err != nil {
		return func() {}, nil //nolint:nilerr // the check reports a file that is missing or unreadable
	}

	err = unix.EINTR
	for errors.Is(err, unix.EINTR) {
		err = unix.Flock(int(file.Fd()), unix.LOCK_EX)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("lock the Raft log: %w", err), file.Close())
	}
	return func() { file.Close() }, nil
}

// EmptyStores returns stores in memory, for a node that must stay out of Raft. The caller must
// refuse all Raft connections, because the node would forget what it acknowledges.
func EmptyStores() *Stores {
	store := raft.NewInmemStore()
	return &Stores{Log: store, Stable: store, Snapshots: raft.NewInmemSnapshotStore(), Closer: closeFunc(func() error { return nil })}
}

// Close closes the stores.
func (s *Stores) Close() error { return s.Closer.Close() }
