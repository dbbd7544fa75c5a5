package bootstrap

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/shim"
)

// ErrNoLocalState is returned if the cluster state cannot be read from a data directory, because
// the node was not a voter or its agent is running.
var ErrNoLocalState = errors.New("this node has no Raft log to read")

// LastKnownState returns the cluster state that a voter had when its agent stopped, and the time of
// the last write. The latest entries may never have been committed.
func LastKnownState(dataDir string) (store *state.Store, at time.Time, err error) {
	if _, running := runningAgent(shim.Dir(filepath.Join(dataDir, "keeper"))); running {
		return nil, at, ErrNoLocalState
	}
	dir := filepath.Join(dataDir, RaftDir)
	if _, err := os.Stat(filepath.Join(dir, "log")); errors.Is(err, fs.ErrNotExist) {
		return nil, at, ErrNoLocalState
	}
	stores, err := consensus.OpenStores(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, at, err
	}
	known, err := consensus.ReadCopy(stores)
	if err = errors.Join(err, stores.Close()); err != nil {
		return nil, at, err
	}
	return known.Store, known.Written, nil
}
