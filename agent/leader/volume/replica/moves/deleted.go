package moves

import (
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object/storage"
)

// The data of a deleted claim no longer changes and is retained for a limited time. If the first
// replica was still pending, it is completed. The data also still moves when its node is drained
// together with its volumes.

// Advance advances the move of a volume, whether or not its claim still exists.
func (m *Mover) Advance(v *model.Volume) error {
	if v.Move.Converts() || v.RevertBlocksMove() {
		return nil
	}

	if _, released := storage.KeptUntil(v.PV); released && v.Claim == nil {
		m.moveDeleted(v)
		return nil
	}
	return m.advanceLive(v)
}

// moveDeleted moves a deleted claim's data separately from other volumes, since no Pod uses it.
func (m *Mover) moveDeleted(v *model.Volume) {
	if v.Ownership.New {
		v.Move = nil
		return
	}

	// A node that is only shutting down will return, so the data can stay on it.
	draining := m.View.NodeIs(v.Owner(), model.UserDrainsVolumes)
	g := model.GroupOf(v)
	if !v.HasMoveTarget() {
		if !draining || !m.View.IsReady(v.Owner()) {
			v.Move = nil
			return
		}

		target := m.startDrainMove(g)
		if target == "" {
			return
		}
	}
	if m.View.InCluster(v.Move.To) {
		v.AddReplica(v.Move.To)
	}

	if !v.Move.Drain && !v.Move.Stopping && !draining {
		m.cancelMove(g, "the claim was deleted")
		return
	}

	action, why := m.moveState(g, draining).next(m.View.Now)
	switch action {
	case actionWait:
		m.Txn.RequeueAfter(model.TransferFailureTimeout)
	case actionStop: // no Pod uses the volume, so the next transfer is the last
		v.Move = &storage.VolumeMove{
			To:       v.Move.To,
			Since:    v.Move.Since,
			Drain:    v.Move.Drain,
			Stopping: true,
		}
	case actionFinish:
		m.finishMove(g)
	case actionAbort:
		m.cancelMove(g, why)
	}
}
