package consensus

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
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
}

// OpenStores opens the stores in dir, which it creates with mode 0700 if necessary. It blocks while
// another process has them open. Close them after Node.Run returns.
func OpenStores(dir string, log *slog.Logger) (*Stores, error) {
	return openStores(dir, segmentSize, log)
}

func openStores(dir string, segment int, log *slog.Logger) (*Stores, error) {
	logDir := filepath.Join(dir, "log")
	for _, d := range []string{logDir, filepath.Join(dir, "snapshots")} {
		if err := os.MkdirAll(d, 0o700); err != nil {
			return nil, fmt.Errorf("create Raft directory: %w", err)
		}
	}
	// A file is durable only if its parent directories have been synced too.
	if err := SyncDirs(filepath.Dir(dir), dir); err != nil {
		return nil, err
	}
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	w, err := openWalStore(logDir, segment, log)
	if err != nil {
		return nil, err
	}
	snaps, err := openSnapFiles(dir, log) // after the WAL, whose lock excludes other processes
	if err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return &Stores{Log: w, Stable: w, Snapshots: snaps, Closer: w}, nil
}

// Close closes the stores.
func (s *Stores) Close() error { return s.Closer.Close() }
