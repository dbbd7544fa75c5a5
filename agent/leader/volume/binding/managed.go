package binding

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// forgetAfter is how long an expired volume stays listed if its node cannot confirm that the
	// data is deleted.
	forgetAfter = time.Hour
	// extendRetentionStep is how far the deadline of a released volume that is still mounted may
	// fall behind before it is written again.
	extendRetentionStep = time.Hour
)

// syncManagedVolume reconciles a built-in volume with its claim. It ignores other volumes.
func (p *pass) syncManagedVolume(row *state.Row) error {
	pv, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		return err
	}
	if pv.Spec.ClaimRef == nil || !storage.IsManaged(pv) {
		return nil
	}

	if node := storage.VolumeNode(pv); p.deadlines[node] == nil {
		p.deadlines[node] = map[string]time.Time{}
	}

	claim, err := p.claimOf(pv)
	if err != nil {
		return err
	}
	if claim == nil {
		return p.syncReleased(pv, row)
	}
	return p.syncBound(pv, row.Version, claim)
}

// claimOf returns the claim that a volume is bound to, or nil if that claim is deleted or has
// another volume. A new claim gets the volume of the previous claim with the same name. The caller must
// not modify the result.
func (p *pass) claimOf(pv *corev1.PersistentVolume) (*corev1.PersistentVolumeClaim, error) {
	row, exists := p.term.Store.Get(claimKeyOf(pv))
	if !exists || pv.DeletionTimestamp != nil {
		return nil, nil
	}
	claim, err := object.Shared[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return nil, err
	}

	if claim.Spec.VolumeName == pv.Name {
		return claim, nil
	}
	if claim.Spec.VolumeName != "" {
		return nil, nil
	}

	retained, err := retainedVolume(p.term, row.Key)
	if err != nil {
		return nil, err
	}
	if retained == nil || retained.Name != pv.Name {
		return nil, nil
	}
	return claim, nil
}

// syncBound reconciles a volume whose claim exists.
func (p *pass) syncBound(pv *corev1.PersistentVolume, version uint64, claim *corev1.PersistentVolumeClaim) error {
	annotated, err := object.AnnotateVolumeWithClaim(pv, claim)
	if err != nil {
		return err
	}
	useRecorded := p.recordUse(pv)
	reclaimed := reclaim(pv, claim)
	grown := grow(pv, claim)
	firstUsed, err := p.recordFirstUse(pv)
	if err != nil {
		return err
	}

	if annotated || useRecorded || reclaimed || grown || firstUsed {
		if err := p.put(pv, version); err != nil {
			return err
		}
	}

	// If a file system must grow, package replica grants the new size afterward.
	granted := grown && storage.GrowsAtOnce(pv, claim)
	if claim.Status.Phase == corev1.ClaimBound && !granted {
		return nil
	}
	if claim.Spec.VolumeName == "" {
		text := "bound to volume " + pv.Name +
			", which has the data of the deleted claim with the same name"
		p.events = append(p.events, claimEvent(claim, corev1.EventTypeNormal, "DataIsBack", text))
	}
	bound := claim.DeepCopy()
	storage.BindClaim(bound, pv)
	return p.put(bound, object.Version(claim))
}

// reclaim binds a volume to claim if it was released or belonged to an earlier claim. It reports
// whether pv changed.
func reclaim(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	// A deleted claim that waits for finalizers must not undo the discarding of its data.
	_, released := storage.KeptUntil(pv)
	neededAgain := released && claim.DeletionTimestamp == nil
	if !neededAgain && pv.Spec.ClaimRef.UID == claim.UID {
		return false
	}

	storage.ReclaimVolume(pv, claim)
	return true
}

// grow raises a volume's capacity to the claim's request. It reports whether pv changed.
func grow(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	requested := claim.Spec.Resources.Requests[corev1.ResourceStorage]
	capacity := pv.Spec.Capacity[corev1.ResourceStorage]
	if requested.Cmp(capacity) <= 0 {
		return false
	}

	pv.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: requested}
	return true
}

// syncReleased reconciles a volume whose claim is deleted.
func (p *pass) syncReleased(pv *corev1.PersistentVolume, row *state.Row) error {
	mounted, err := p.mounted(pv)
	if err != nil {
		return err
	}

	until, changed := p.updateRetention(pv, mounted)
	if changed {
		if err := p.put(pv, row.Version); err != nil {
			return err
		}
	}

	node := storage.VolumeNode(pv)
	if pv.DeletionTimestamp != nil && !mounted {
		unconfirmable := p.now.After(until.Add(forgetAfter)) && p.term.Cache.NodeUID(node) == "" // the node has left the cluster
		if unconfirmable || p.term.Cache.IsRemoved(pv.Name) {
			p.ops = append(p.ops, object.Remove(row, p.now))
			return nil
		}
	}

	p.deadlines[node][pv.Spec.CSI.VolumeHandle] = nodeDeadline(pv)
	return nil
}

// updateRetention starts, extends or ends the retention of a volume whose claim is deleted. It
// returns the end of the retention, and whether pv changed.
func (p *pass) updateRetention(pv *corev1.PersistentVolume, mounted bool) (until time.Time, changed bool) {
	until, released := storage.KeptUntil(pv)
	if pv.DeletionTimestamp != nil {
		return until, false
	}

	// Retention starts when the volume's last Pod stops.
	fromNow := storage.KeepUntil(pv, p.now)
	if !released {
		claim, exists := p.term.Store.Get(claimKeyOf(pv))
		storage.SetReplaced(pv, exists && claim.UID == string(pv.Spec.ClaimRef.UID))
	}
	extend := mounted && fromNow.Sub(until) > extendRetentionStep
	if !released || extend {
		storage.ReleaseVolume(pv, fromNow)
		p.retention.restart(pv)
		return fromNow, true
	}
	if mounted {
		return until, false
	}

	expired, changed := p.retention.advance(pv, p.elapsed, p.now)
	if expired {
		storage.ExpireVolume(pv, p.now)
		return p.now, true
	}
	return until, changed
}
