// Package capacity makes the size and the reservation of a volume follow its claim, and reports the
// result in the claim's status.
package capacity

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// A Sizer resizes volumes in one pass.
type Sizer struct {
	View *view.View
	Txn  *txn.Txn
}

// ReserveSpace makes the reservation of a mirrored volume follow its claim: the volume gives it up
// when the claim is deleted, and gets it back or grows if every copy has room. A thin volume has no
// reservation, so it grows at once.
func (s *Sizer) ReserveSpace(v *model.Volume) error {
	mirror := v.State.Mirror
	if !v.Ownership.Mirrored || mirror == nil {
		return nil
	}

	if mirror.Thin {
		if v.Claim != nil && s.View.Confirmed(v) {
			mirror.Set(mirror.Grow(storage.MirrorSize(v.PV)), s.View.Now)
		}
		return nil
	}

	if v.Claim == nil {
		mirror.Unreserved = true
		mirror.NoRoom = ""
		return nil
	}

	if mirror.Unreserved {
		s.reserveAgain(v)
	}
	if !mirror.Unreserved && s.View.Confirmed(v) {
		s.grow(v)
	}
	return nil
}

// reserveAgain gives an undeleted volume its reservation back, or records why it cannot.
func (s *Sizer) reserveAgain(v *model.Volume) {
	mirror := v.State.Mirror
	full := s.reserveOnAll(v, mirror.Size)
	if full == "" {
		mirror.Unreserved = false
		mirror.NoRoom = ""
		return
	}

	text := fmt.Sprintf("the data is intact, but node %s has no room to reserve the volume's %s again; "+
		"free up disk space, or move the volume", full, bytesize.Binary(mirror.Size))
	if text != mirror.NoRoom {
		mirror.NoRoom = text
		s.Txn.Event(v, corev1.EventTypeWarning, "NoRoom", text)
	}
}

// grow raises the size in a volume's record to that of its PersistentVolume. A copy that cannot
// follow would leave the set, so the record grows only if all have room.
func (s *Sizer) grow(v *model.Volume) {
	mirror := v.State.Mirror
	size := storage.MirrorSize(v.PV)
	if size <= mirror.Size {
		return
	}

	v.GrowthBlockedBy = s.reserveOnAll(v, size)
	if v.GrowthBlockedBy == "" {
		mirror.Set(mirror.Grow(size), s.View.Now)
	}
}

// reserveOnAll deducts an image of the given size on every node that has or is getting a copy of v.
// If one has no room, it deducts nothing, returns that node's name, and requests another pass.
func (s *Sizer) reserveOnAll(v *model.Volume, size int64) (full string) {
	names := append([]string{v.Owner()}, model.ReplicaNodes(v.Replicas)...)
	if v.HasMoveTarget() {
		names = append(names, v.Move.To)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !s.View.InCluster(name) })

	for _, name := range names {
		if !s.View.Nodes[name].FitsImage(v, size) {
			s.Txn.RequeueAfter(model.PlacementRetryInterval)
			return name
		}
	}

	for _, name := range names {
		s.View.Nodes[name].ReserveImage(v, size)
	}
	return ""
}
