package replica

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// commitPass is like handleRequest for a request that concerns several groups.
func (c *Controller) commitPass(ctx context.Context, apply func(*pass) error) error {
	return c.term.Step(ctx, controller.Everything, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		release, err := c.term.TakeTurn(ctx)
		if err != nil {
			return 0, err
		}
		defer release()

		p, err := c.beginPass()
		if err != nil {
			return 0, err
		}
		if err := apply(p); err != nil {
			return 0, err
		}

		if err := p.write(); err != nil {
			return 0, err
		}
		return 0, p.commit(ctx) // the changed VolumeStates trigger the next pass
	})
}

func (p *pass) isBound(claim state.Key) bool {
	row, exists := p.term.Store.Get(claim)
	if !exists {
		return false
	}
	decoded, err := object.Decode[corev1.PersistentVolumeClaim](row)
	return err == nil && decoded.Spec.VolumeName != ""
}

// releaseSnapshots returns the snapshots that releases have taken of a volume, oldest first. It leaves
// out those that a user keeps.
func (v *volume) releaseSnapshots() []storage.Snapshot {
	return slices.DeleteFunc(slices.Clone(v.state.Mirror.Snapshots), func(s storage.Snapshot) bool {
		return s.Reason != storage.SnapshotBeforeRelease || s.Phase == storage.SnapshotDeleted || s.KeptByUser()
	})
}

// dropReleaseSnapshot deletes a snapshot from all its volumes, unless a revert needs it.
func (p *pass) dropReleaseSnapshot(snapshot storage.Snapshot, reason string) {
	volumes := p.volumesListing(snapshot.ID)
	if slices.ContainsFunc(volumes, func(v *volume) bool { return v.revertNeeds(snapshot.ID) }) {
		return
	}
	for _, v := range volumes {
		p.markDeleted(v.state.Mirror.Snapshot(snapshot.ID))
		p.event(v, corev1.EventTypeNormal, "SnapshotDeleted", "deleted snapshot "+snapshot.Name+" because "+reason)
	}
}

// RetainReleaseSnapshots records why the snapshots of a namespace's releases are kept, and deletes those
// without a reason. reasons is keyed by a snapshot's ID or request. A snapshot that has replaced a
// deleted one takes over its name.
func (c *Controller) RetainReleaseSnapshots(ctx context.Context, namespace string, reasons map[string]storage.KeepReason) error {
	// A pass reads all volumes, and a new leader calls this for every namespace.
	if c.isRetained(namespace, reasons) {
		return nil
	}

	return c.commitPass(ctx, func(p *pass) error {
		var kept, dropped []storage.Snapshot
		for _, v := range p.volumes {
			if v.claimRef().Namespace != namespace || !p.supportsSnapshots(v) {
				continue
			}
			for i := range v.state.Mirror.Snapshots {
				snapshot := &v.state.Mirror.Snapshots[i]
				snapshot.KeptAs = cmp.Or(reasons[snapshot.ID], reasons[snapshot.Request])
			}

			for _, snapshot := range v.releaseSnapshots() {
				if snapshot.KeptAs != "" {
					kept = append(kept, snapshot)
					continue
				}
				p.dropReleaseSnapshot(snapshot, "the retention of releases no longer covers it")
				dropped = append(dropped, snapshot)
			}
		}

		for _, snapshot := range kept {
			p.inheritName(snapshot, dropped)
		}
		return nil
	})
}

// isRetained reports whether RetainReleaseSnapshots is known to have nothing to change.
func (c *Controller) isRetained(namespace string, reasons map[string]storage.KeepReason) bool {
	for _, row := range c.volumesPossiblyIn(namespace) {
		v, err := c.readVolume(row)
		if err != nil {
			return false
		}
		if v == nil || v.state.Mirror == nil {
			continue
		}

		for _, snapshot := range v.state.Mirror.Snapshots {
			if snapshot.KeptAs != cmp.Or(reasons[snapshot.ID], reasons[snapshot.Request]) {
				return false
			}
		}
		for _, snapshot := range v.releaseSnapshots() {
			if snapshot.KeptAs == "" {
				return false
			}
		}
	}
	return true
}

// volumesPossiblyIn returns the PersistentVolumes that are not known to belong to another namespace.
func (c *Controller) volumesPossiblyIn(namespace string) []*state.Row {
	all := c.term.Store.List(object.KindPersistentVolume, "", "")

	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()

	var rows []*state.Row
	for _, row := range all {
		cached := c.term.Cache.Volumes[row.Key.Name]
		if cached == nil || cached.Claim.Namespace == "" || cached.Claim.Namespace == namespace {
			rows = append(rows, row)
		}
	}
	return rows
}

// inheritName removes the suffix that unusedName gave a snapshot because of one that is now dropped.
func (p *pass) inheritName(snapshot storage.Snapshot, dropped []storage.Snapshot) {
	for _, earlier := range dropped {
		volumes := p.volumesListing(snapshot.ID)
		if !strings.HasPrefix(snapshot.Name, earlier.Name+"-") || namedIn(volumes, earlier.Name) != nil {
			continue
		}
		for _, v := range volumes {
			v.state.Mirror.Snapshot(snapshot.ID).Name = earlier.Name
		}
	}
}
