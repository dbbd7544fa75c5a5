package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// maxWithoutRevert is the number of snapshots at which only a revert may take another.
const maxWithoutRevert = mirrorstate.MaxSnapshots - 1

// freeSlots deletes the snapshots of older releases until a volume can take one for a release, and then
// one for a revert.
func (p *pass) freeSlots(v *volume) {
	for _, snapshot := range v.releaseSnapshots() {
		if v.countSnapshots() >= maxWithoutRevert && !v.state.Mirror.IsWayBack(snapshot.ID) {
			p.dropReleaseSnapshot(snapshot, v.claimName()+" has too many snapshots")
		}
	}
}

// checkSlot returns an error unless a revert would remain possible after another snapshot.
func (v *volume) checkSlot() error {
	if count := v.countSnapshots(); count >= maxWithoutRevert {
		return v.refuseTooMany(count)
	}
	return nil
}

// checkUserLimit returns an error unless a user may take or keep another snapshot.
func (v *volume) checkUserLimit() error {
	if count := v.countSnapshots() - len(v.releaseSnapshots()); count >= storage.MaxSnapshots {
		return v.refuseTooMany(count)
	}
	return nil
}

func (v *volume) refuseTooMany(count int) error {
	return refuse(deleteSnapshotHint(v), "%s already has %d snapshots, which is the limit", v.claimName(), count)
}

// KeepSnapshot removes the expiry of a snapshot, and returns the claims that have it.
func (c *Controller) KeepSnapshot(ctx context.Context, claim state.Key, name string) (claims []string, err error) {
	err = c.handleSnapshotRequest(ctx, claim, "", func(p *pass, v *volume) error {
		named := v.state.Mirror.SnapshotNamed(name)
		if named == nil {
			return refuseUnknownSnapshot(v, name)
		}
		if err := p.checkKeepable(v, named); err != nil {
			return err
		}

		volumes := p.cutTogether(named)
		if named.Reason == storage.SnapshotBeforeRelease {
			volumes = p.volumesListing(named.ID) // an undo needs all of the project's volumes
		}
		volumes = slices.DeleteFunc(volumes, func(member *volume) bool {
			return member.state.Mirror.Snapshot(named.ID).Phase != storage.SnapshotReady
		})

		claims = shortClaimNames(volumes)
		return p.removeExpiry(volumes, named.ID)
	})
	return claims, err
}

func (p *pass) checkKeepable(v *volume, snapshot *storage.Snapshot) error {
	claim := v.claimRef()
	switch {
	case snapshot.Phase == storage.SnapshotPending:
		return transientError{refuse("wait for it to finish", "snapshot %s is still being taken", snapshot.Name)}
	case snapshot.Reason == storage.SnapshotRetired:
		return refuse(fmt.Sprintf(`save its files with "skein cp -n %s %s@%s:. DIRECTORY"`, claim.Namespace, claim.Name, snapshot.Name),
			"snapshot %s is a former copy of the volume, which its node deletes at %s", snapshot.Name, formatTime(snapshot.Expires))
	}
	return nil
}

func (p *pass) removeExpiry(volumes []*volume, id string) error {
	for _, v := range volumes {
		snapshot := v.state.Mirror.Snapshot(id)
		if snapshot.KeptByUser() {
			continue
		}
		if snapshot.Reason == storage.SnapshotBeforeRelease { // the others count already
			if err := v.checkUserLimit(); err != nil {
				return err
			}
		}

		snapshot.Expires = time.Time{}
		p.event(v, corev1.EventTypeNormal, "SnapshotKept", "snapshot "+snapshot.Name+" is kept until a user deletes it")
	}
	return nil
}
