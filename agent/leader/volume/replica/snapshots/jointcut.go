package snapshots

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object/storage"
)

// The primaries of a joint cut wait for each other at the leader. These barriers are not stored, so
// no write waits for the log. They exist only in the term that has started the cut, and a node passes
// each only once. Otherwise an agent that has restarted could pause after the others have resumed.

var errCutAbandoned = errors.New("the snapshot was abandoned")

// Barriers has the barriers of the pending joint cuts. The zero value has none.
type Barriers struct {
	mu   sync.Mutex // also guards barrier.absent
	byID map[string]*jointCut
}

type jointCut struct {
	barriers map[storage.CutStage]*barrier
	ended    chan struct{}
}

type barrier struct {
	absent []string      // nodes
	open   chan struct{} // closed when no node is absent
}

// Join records that a node has reached a stage of a joint cut, and waits until all have.
func (j *Barriers) Join(ctx context.Context, node, id string, stage storage.CutStage) error {
	cut, err := j.arrive(node, id, stage)
	if err != nil {
		return err
	}

	select {
	case <-cut.barriers[stage].open:
		return nil
	case <-cut.ended:
		return errCutAbandoned
	case <-ctx.Done():
		// The other nodes must not pause for one that has given up.
		j.endIf(func(other string) bool { return other == id })
		return ctx.Err()
	}
}

func (j *Barriers) start(id string, nodes []string) {
	cut := &jointCut{barriers: map[storage.CutStage]*barrier{}, ended: make(chan struct{})}
	for _, stage := range []storage.CutStage{storage.CutPrepared, storage.CutFlushed, storage.CutPaused} {
		cut.barriers[stage] = &barrier{absent: slices.Clone(nodes), open: make(chan struct{})}
	}

	j.mu.Lock()
	defer j.mu.Unlock()

	if j.byID == nil {
		j.byID = map[string]*jointCut{}
	}
	j.byID[id] = cut
}

func (j *Barriers) arrive(node, id string, stage storage.CutStage) (*jointCut, error) {
	j.mu.Lock()
	defer j.mu.Unlock()

	cut := j.byID[id]
	if cut == nil {
		return nil, errCutAbandoned
	}
	b := cut.barriers[stage]
	if b == nil || !slices.Contains(b.absent, node) {
		return nil, fmt.Errorf("the snapshot is not waiting for node %s at this stage", node)
	}

	b.absent = slices.DeleteFunc(b.absent, func(other string) bool { return other == node })
	if len(b.absent) == 0 {
		close(b.open)
	}
	return cut, nil
}

func (j *Barriers) has(id string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.byID[id] != nil
}

// endIf removes the matching cuts, and fails the calls that wait for them.
func (j *Barriers) endIf(match func(id string) bool) {
	j.mu.Lock()
	defer j.mu.Unlock()

	for id, cut := range j.byID {
		if match(id) {
			close(cut.ended)
			delete(j.byID, id)
		}
	}
}

// EndJointCuts removes the barriers of the snapshots that are not pending. The pass is committed.
func (m *Manager) EndJointCuts() {
	m.Barriers.endIf(func(id string) bool {
		isPending := func(v *model.Volume) bool { return v.NodeCut().ID == id }
		return !slices.ContainsFunc(m.View.VolumesListing(id), isPending)
	})
}
