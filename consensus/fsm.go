package consensus

import (
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/state"
)

// fsm applies committed entries to the store. Raft calls it from a single goroutine.
type fsm struct {
	store *state.Store
	codec *codec
}

var _ raft.BatchingFSM = (*fsm)(nil)

// ApplyBatch returns a []error for each entry, with one result per transaction.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	results := make([]any, len(logs))
	for i, log := range logs {
		results[i] = f.Apply(log)
	}
	return results
}

// Apply panics if it cannot decode the entry. Skipping it would make this replica silently diverge.
func (f *fsm) Apply(log *raft.Log) any {
	if log.Type != raft.LogCommand {
		return []error(nil)
	}
	entry, err := f.codec.decode(log.Data)
	if err != nil {
		panic(fmt.Sprintf("log entry %d: %v", log.Index, err))
	}
	return f.store.ApplyEntry(log.Index, entry)
}

// Snapshot only takes references to the rows. Persist writes them concurrently with Apply.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	return &fsmSnapshot{rows: f.store.Snapshot()}, nil
}

func (f *fsm) Restore(r io.ReadCloser) error {
	return decompressFrom(r, f.store.Restore) // raft closes r
}

type fsmSnapshot struct{ rows *state.Snapshot }

// Persist writes the snapshot. On error, raft cancels the sink.
func (s *fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	return compressTo(sink, s.rows.Write)
}

func (s *fsmSnapshot) Release() { s.rows = nil }
