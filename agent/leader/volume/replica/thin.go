package replica

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// The device of a thin volume may be as large as the disk, so its size says nothing about the space
// that a copy needs. A directory has Ownership.Thin and DeviceSize only while it is converted or
// awaits its mirror. They then describe the volume that it will become.

// thin reports whether the copies of a volume occupy only the space of their data.
func (v *volume) thin() bool {
	if v.state.Mirror != nil {
		return v.state.Mirror.Thin
	}
	return v.ownership.Thin
}

// setThin changes a volume's kind. It also updates v.pv, from which storage.MirrorSize reads.
func (v *volume) setThin(thin bool, deviceSize int64) {
	v.ownership.Thin = thin
	v.ownership.DeviceSize = deviceSize
	storage.SetOwnership(v.pv, v.ownership)
}

// newDeviceSize returns the Ownership.DeviceSize of the thin volume that a directory can become now.
func (p *pass) newDeviceSize(v *volume) int64 {
	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	return p.term.Cache.Support().DeviceSize(v.owner())
}

// chooseRestoredKind decides which volume a restored directory becomes, before it gets a record. The
// restore has only recorded what the claim should get. An automatic volume that cannot be thin stays
// a directory, because its data may exceed the claim's size.
func (p *pass) chooseRestoredKind(v *volume) {
	if !v.state.AwaitsMirror || v.state.Mirror != nil || !v.ownership.Thin {
		return
	}

	if v.ownership.DeviceSize == 0 {
		return // it is limited to the claim's size
	}

	if obstacle := p.automaticObstacle(v); obstacle != "" {
		v.state.AwaitsMirror = false
		p.cancelConversion(v, obstacle)
		return
	}

	// A node with quotas would enforce the claim's size, but the replaced volume did not.
	deviceSize := p.newDeviceSize(v)
	replacedWasLarger := v.ownership.DeviceSize > v.pv.Spec.Capacity.Storage().Value()
	if deviceSize > 0 || !replacedWasLarger {
		v.setThin(true, deviceSize)
	}
}

// automaticObstacle returns why a restored directory cannot become an automatic volume, or "".
func (p *pass) automaticObstacle(v *volume) string {
	owner := p.nodes[v.owner()]
	switch {
	case owner != nil && owner.mirrorObstacle != "":
		return owner.mirrorObstacle
	case owner != nil && !owner.fitsImage(v, v.reservation()):
		return "the disk of node " + owner.name + " is nearly full"
	}

	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	return p.term.Cache.Support().AutomaticObstacle()
}

// withKindOf returns the Ownership of a volume whose record was found on the nodes. After a recovery,
// the store may have forgotten the volume, or a conversion.
func withKindOf(o storage.Ownership, record mirrorstate.Record, pv *corev1.PersistentVolume) storage.Ownership {
	if o.Thin == record.Thin {
		return o
	}

	o.Thin = record.Thin
	o.DeviceSize = 0
	if record.Thin && record.Size > storage.MirrorSizeFor(pv.Spec.Capacity.Storage().Value()) {
		o.DeviceSize = record.Size
	}
	return o
}
