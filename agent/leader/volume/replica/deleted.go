package replica

import (
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
)

// The data of a deleted claim no longer changes and is retained for a limited time. If the first
// replica was still pending, it is completed. The data also still moves when its node is drained
// together with its volumes.

// moveAny advances the move of a volume, whether or not its claim still exists.
func (p *pass) moveAny(v *volume) error {
	if v.Move.Converts() {
		return nil
	}
	if _, released := storage.KeptUntil(v.PersistentVolume); !released || v.Claim != nil {
		return p.move(v)
	}
	return p.moveDeleted(v)
}

// moveDeleted moves a deleted claim's data separately from other volumes, since no Pod uses it.
func (p *pass) moveDeleted(v *volume) error {
	g := &group{volumes: []*volume{v}}
	draining := p.drainedByUser(v.owner())
	if v.own.New || v.Move == nil && !draining {
		v.Move = nil
		return nil
	}
	if v.Move == nil || v.Move.To == "" {
		if owner := p.nodes[v.owner()]; !draining || owner == nil || !owner.ready {
			v.Move = nil
			return nil
		}
		to, refused := p.target(g)
		p.startMove(g, storage.VolumeMove{To: to, Drain: true, Problem: refused})
		if to == "" {
			p.after(placementRetryInterval)
			return nil
		}
	}
	if storage.ReplicaOn(v.Copies, v.Move.To) == nil && p.nodes[v.Move.To] != nil {
		v.Copies = append(v.Copies, storage.VolumeReplica{Node: v.Move.To})
	}
	switch action, why := p.moveState(g, draining).next(p.now); action {
	case wait:
		p.after(transferFailureTimeout)
	case stop: // no Pod uses the volume, so the next transfer is the last
		v.Move = &storage.VolumeMove{To: v.Move.To, Since: v.Move.Since, Drain: v.Move.Drain, Stopping: true}
	case finish:
		p.finish(g)
	case abort:
		p.cancelMove(g, why)
	}
	return nil
}

// drainedByUser reports whether a user is draining a node together with its volumes. A node that is
// only shutting down will return, so the data of deleted claims can stay on it.
func (p *pass) drainedByUser(node string) bool {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	n := p.Cache.Nodes[node]
	return n != nil && drainsVolumes(n) && n.Drain.Leaving.Reason == core.ReasonDrain
}

// shouldSend reports whether the volume's owner should update a replica.
func (v *volume) shouldSend(c storage.VolumeReplica) bool {
	if v.Claim != nil {
		return true
	}
	first := c.At.IsZero() && !v.own.New
	return first || v.Move != nil && v.Move.To == c.Node
}
