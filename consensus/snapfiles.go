package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/logcheck"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

const tmpSuffix = ".tmp" // the library's suffix for a snapshot in progress

// snapFiles stores snapshots on disk. It adds a sync that the raft library omits: the library syncs
// the files and the parent of each snapshot directory, but not the snapshot directory itself.
type snapFiles struct {
	*raft.FileSnapshotStore
	dir string
	wal *walStore
}

// openSnapFiles opens the snapshot store under dir and removes snapshots that were only partly
// written or partly deleted.
func openSnapFiles(dir string, wal *walStore, log *slog.Logger) (*snapFiles, error) {
	inner, err := raft.NewFileSnapshotStoreWithLogger(dir, logcheck.KeptSnapshots, newRaftLogger(log))
	if err != nil {
		return nil, fmt.Errorf("open snapshots in %s: %w", dir, err)
	}
	s := &snapFiles{inner, filepath.Join(dir, logcheck.SnapshotsName), wal}
	if err := s.sweep(); err != nil {
		// Continue anyway: the leftovers are harmless, and removal always fails on a read-only
		// disk.
		log.Warn("failed to remove incomplete snapshots", "err", err)
	}
	return s, nil
}

func (s *snapFiles) sweep() error {
	names, err := os.ReadDir(s.dir)
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	var errs []error
	for _, name := range names {
		path := filepath.Join(s.dir, name.Name())
		_, err := os.Stat(filepath.Join(path, "meta.json"))
		if name.IsDir() && (errors.Is(err, fs.ErrNotExist) || strings.HasSuffix(name.Name(), tmpSuffix)) {
			errs = append(errs, os.RemoveAll(path))
		}
	}
	return errors.Join(append(errs, s.ReapSnapshots())...)
}

// Create starts a snapshot and syncs its directory, so that the new files are durable before the
// snapshot replaces an older one. It verifies the log first, so that no damage is compacted unnoticed.
func (s *snapFiles) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, configIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	s.wal.verify()
	sink, err := s.FileSnapshotStore.Create(version, index, term, c, configIndex, t)
	if err != nil {
		return nil, err
	}
	if err := atomicfile.SyncDir(filepath.Join(s.dir, sink.ID()+tmpSuffix)); err != nil {
		return nil, errors.Join(err, sink.Cancel())
	}
	return markingSink{sink, s.wal}, nil
}

// markingSink records its snapshot in the watermark once it is durable.
type markingSink struct {
	raft.SnapshotSink
	wal *walStore
}

func (s markingSink) Close() error {
	s.wal.writing.RLock()
	defer s.wal.writing.RUnlock()
	if err := s.SnapshotSink.Close(); err != nil {
		return err
	}

	// The snapshot does not exist if it was canceled, or if two newer ones do.
	if saved, err := logcheck.IdentifySnapshot(s.wal.dir, s.ID()); err == nil {
		s.wal.mark.Raise(func(m *logcheck.Watermark) {
			if !saved.Before(m.Snapshot.Position) {
				m.Snapshot = saved
			}
		})
	}
	return nil
}
