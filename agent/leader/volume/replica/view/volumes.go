package view

import (
	"fmt"
	"slices"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// VolumesListing returns the volumes of all groups that list a snapshot, in any phase.
func (w *View) VolumesListing(id string) []*model.Volume {
	var volumes []*model.Volume
	for _, v := range w.Volumes {
		if v.Ownership.Mirrored && v.State.Mirror != nil && v.State.Mirror.Snapshot(id) != nil {
			volumes = append(volumes, v)
		}
	}
	return volumes
}

// CutTogether returns those of a snapshot's Volumes that list it.
func (w *View) CutTogether(snapshot *storage.Snapshot) []*model.Volume {
	lacksIt := func(v *model.Volume) bool { return v.State.Mirror.Snapshot(snapshot.ID) == nil }
	return slices.DeleteFunc(w.MirroredNamed(snapshot.Volumes), lacksIt)
}

// MoveGroup returns the volumes that change their owner together with v. If Pods use v's
// consistency group, the result is that group. Otherwise the result is all unused volumes with v's
// namespace and owner, because a Pod may use them together again.
func (w *View) MoveGroup(v *model.Volume) *model.Group {
	candidates := v.Group.Volumes
	if len(v.Group.Pods) == 0 {
		candidates = w.Volumes
	}

	g := &model.Group{Pods: v.Group.Pods}
	for _, other := range candidates {
		if other.Claim == nil || other.Owner() != v.Owner() {
			continue
		}
		if other.Group == v.Group || mayBeUsedWith(other, v) {
			g.Volumes = append(g.Volumes, other)
		}
	}
	return g
}

// mayBeUsedWith reports whether v has no Pods now, but a future Pod could use it with other.
func mayBeUsedWith(v *model.Volume, other *model.Volume) bool {
	return len(v.Group.Pods) == 0 &&
		v.State.Missing() == other.State.Missing() &&
		v.ClaimRef().Namespace == other.ClaimRef().Namespace
}

// VolumeOfClaim returns the volume that a claim is bound to, or an error for the user.
func (w *View) VolumeOfClaim(claim state.Key) (*model.Volume, error) {
	for _, v := range w.Volumes {
		if v.Claim != nil && object.KeyOf(v.Claim) == claim {
			return v, nil
		}
	}

	if _, exists := w.Store.Get(claim); !exists {
		return nil, store.NotFoundError(*object.KindsByName[claim.Kind], claim.Namespace, claim.Name)
	}
	return nil, refuse.Errorf("", "persistentvolumeclaim %s/%s has no built-in volume on a node",
		claim.Namespace, claim.Name)
}

// IsPreview reports whether a volume belongs to a preview of another project.
func (w *View) IsPreview(v *model.Volume) bool {
	_, exists := w.Store.Get(object.ProjectCopyKey(v.ClaimRef().Namespace))
	return exists
}

// CheckSupportsSnapshots returns an error unless a volume is mirrored and its record is confirmed.
func (w *View) CheckSupportsSnapshots(v *model.Volume) error {
	claim := v.ClaimRef()
	switch {
	case !v.Ownership.Mirrored:
		return refuse.Errorf(fmt.Sprintf(`convert it with "skein volume mirror %s -n %s"`, claim.Name, claim.Namespace),
			"%s is a directory, and only mirrored volumes have snapshots", v.ClaimName())
	case !w.Confirmed(v):
		return refuse.Transient(refuse.Errorf(`run "skein status" for details`, "%s is waiting for its nodes", v.ClaimName()))
	}
	return nil
}

// SupportsSnapshots reports whether a volume's list of snapshots can be maintained.
func (w *View) SupportsSnapshots(v *model.Volume) bool {
	return v.Ownership.Mirrored && w.Confirmed(v)
}

// MirroredNamed returns the mirrored volumes among those with the given names.
func (w *View) MirroredNamed(names []string) []*model.Volume {
	var found []*model.Volume
	for _, v := range w.Volumes {
		if v.Ownership.Mirrored && v.State.Mirror != nil && slices.Contains(names, v.PV.Name) {
			found = append(found, v)
		}
	}
	return found
}

// TrialOf returns the trial that may undo the writes to one of the volumes, or nil.
func (w *View) TrialOf(volumes ...*model.Volume) *projectop.Operation {
	for _, v := range volumes {
		if t := projectop.TrialOfClaim(w.Store, v.ClaimRef().Namespace, v.ClaimRef().Name); t != nil {
			return t
		}
	}
	return nil
}

// CheckNoTrial refuses a user's request during a trial. It may be the way out of a stuck one.
func (w *View) CheckNoTrial(volumes ...*model.Volume) error {
	if t := w.TrialOf(volumes...); t.Running() {
		return refuse.Errorf(t.Hint(), "%s", t.Reason())
	}
	return nil
}
