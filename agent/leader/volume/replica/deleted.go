package replica

import (
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
)

// The data of a deleted claim changes no more, and is kept for a while. A first copy that was not
// there yet is still made, and the data leaves a node that is drained with its volumes.

// moveAny brings the move of a volume a step further, whether its claim is there or deleted.
func (p *pass) moveAny(v *volume) error {
	if _, released := storage.KeptUntil(v.PersistentVolume); !released || v.Claim != nil {
		return p.move(v)
	}
	return p.moveDeleted(v)
}

// moveDeleted moves deleted data alone, as no Pod uses it with other volumes.
func (p *pass) moveDeleted(v *volume) error {
	g, leaves := &group{volumes: []*volume{v}}, p.drainedForGood(v.owner())
	if v.Annotations[storage.AnnotationVolumeNew] != "" || v.Move == nil && !leaves {
		v.Move = nil
		return nil
	}
	if v.Move == nil || v.Move.To == "" {
		if at := p.nodes[v.owner()]; !leaves || at == nil || !at.ready {
			v.Move = nil
			return nil
		}
		to, refused := p.target(g)
		p.startMove(g, storage.VolumeMove{To: to, Drain: true, Problem: refused})
		if to == "" {
			p.after(lookForRoom)
			return nil
		}
	}
	if storage.CopyOn(v.Copies, v.Move.To) == nil && p.nodes[v.Move.To] != nil {
		v.Copies = append(v.Copies, storage.VolumeCopy{Node: v.Move.To})
	}
	switch do, why := p.situation(g, leaves).next(p.now); do {
	case wait:
		p.after(patience)
	case stop: // no Pod has it, and what is sent next is all there is
		v.Move = &storage.VolumeMove{To: v.Move.To, Since: v.Move.Since, Drain: v.Move.Drain, Stopping: true}
	case finish:
		p.finish(g)
	case giveUp:
		p.stay(g, why)
	}
	return nil
}

// drainedForGood tells whether a node is drained with its volumes by a person. One that shuts down
// comes back, and deleted data can wait for it.
func (p *pass) drainedForGood(node string) bool {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	n := p.Cache.Nodes[node]
	return n != nil && takesVolumes(n) && n.Drain.Leaving.Reason == core.ReasonDrain
}

// sends tells whether the owner of a volume is to bring a copy up to date.
func (v *volume) sends(c storage.VolumeCopy) bool {
	if v.Claim != nil {
		return true
	}
	first := c.At.IsZero() && v.Annotations[storage.AnnotationVolumeNew] == ""
	return first || v.Move != nil && v.Move.To == c.Node
}
