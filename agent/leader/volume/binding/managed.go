package binding

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	syncInterval = 10 * time.Second
	// forgetAfter is how long an expired volume stays listed if its node cannot confirm that the
	// data is deleted.
	forgetAfter = time.Hour
)

// A Lifecycle keeps PersistentVolumes consistent with their claims during one leader term.
type Lifecycle struct {
	*controller.Term
	syncedGeneration uint64 // the cache's VolumeGeneration at the last sync
	syncedAt         time.Time
	retention        retentionClock
	waits            map[types.UID]controller.Event // the last event of each unbound claim
}

// NewLifecycle returns a Lifecycle for one term.
func NewLifecycle(t *controller.Term) *Lifecycle {
	return &Lifecycle{Term: t, waits: map[types.UID]controller.Event{}}
}

// Sync reconciles PersistentVolumes with their claims. It releases volumes whose claim is deleted,
// and retains their data for a limited time. It rebinds a retained volume when a claim with the
// same name is created.
func (p *Lifecycle) Sync(ctx context.Context) error {
	format := p.Format()
	p.Cache.Lock()
	p.Cache.SetFormat(format)
	generation := p.Cache.VolumeGeneration
	nonEmpty := len(p.Cache.Volumes)+len(p.Cache.Claims) > 0
	ending := p.Cache.EndingClaims()
	p.Cache.Unlock()
	if !nonEmpty || generation == p.syncedGeneration && !ending && time.Since(p.syncedAt) < syncInterval {
		return nil
	}
	release, err := p.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	s := syncPass{Term: p.Term, now: p.Now(), deleted: map[string]map[string]time.Time{}, retention: &p.retention, elapsed: p.retention.tick()}
	for _, row := range p.Store.List(object.KindPersistentVolume, "", "") {
		if err := s.volume(row); err != nil {
			return err
		}
	}
	if err := errors.Join(s.syncManual(p), s.updateAssignments()); err != nil {
		return err
	}
	if _, err := p.Commit(ctx, s.ops); err != nil {
		return err
	}
	p.Events.Add(s.events...)
	p.syncedGeneration = generation
	p.syncedAt = time.Now()
	return nil
}

// A syncPass is one pass over all PersistentVolumes.
type syncPass struct {
	*controller.Term
	now       time.Time
	ops       []*logv1.Op
	events    []controller.Event
	deleted   map[string]map[string]time.Time // retention deadlines, by node and volume ID
	inUse     map[string]bool                 // claims that Pods use
	retention *retentionClock
	elapsed   time.Duration // since the last pass
}

func (s *syncPass) volume(row *state.Row) error {
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil || v.Spec.ClaimRef == nil || !storage.IsManaged(v) {
		return err
	}
	node := storage.VolumeNode(v)
	if s.deleted[node] == nil {
		s.deleted[node] = map[string]time.Time{}
	}
	claim, err := s.claimOf(v)
	if err != nil {
		return err
	}
	if claim != nil {
		return s.bound(v, row.Version, claim)
	}
	mounted, err := s.mounted(v)
	if err != nil {
		return err
	}
	until, released := storage.KeptUntil(v)
	switch later := storage.KeepUntil(v, s.now); {
	case v.DeletionTimestamp != nil:
	case !released, mounted && later.Sub(until) > time.Hour: // retention starts when the volume's last Pod stops
		until = later
		storage.ReleaseVolume(v, until)
		s.retention.restart(v)
		err = s.put(v, row.Version)
	case !mounted:
		expired, changed := s.retention.advance(v, s.elapsed, s.now)
		if expired {
			until = s.now
			storage.ExpireVolume(v, until)
		}
		if expired || changed {
			err = s.put(v, row.Version)
		}
	}
	if err != nil {
		return err
	}
	late := s.now.After(until.Add(forgetAfter)) && s.cannotConfirm(node)
	if !mounted && v.DeletionTimestamp != nil && (late || s.Cache.IsRemoved(v.Name)) {
		s.ops = append(s.ops, object.Remove(row, s.now))
		return nil
	}
	s.deleted[node][v.Spec.CSI.VolumeHandle] = nodeDeadline(v)
	return nil
}

// cannotConfirm reports whether a node is unable to confirm the deletion of a volume, because the
// node has left the cluster or runs an older build. Any other node keeps receiving the deletion
// request until it confirms.
func (s *syncPass) cannotConfirm(node string) bool {
	return s.Cache.NodeUID(node) == "" || s.Format() < storage.FormatVolumeCopies && s.Cache.IsReady(node)
}

// claimOf returns the claim that a volume is bound to, or nil if that claim is deleted or has
// another volume. A new claim gets the volume of the previous claim with the same name.
func (s *syncPass) claimOf(v *corev1.PersistentVolume) (*corev1.PersistentVolumeClaim, error) {
	row, ok := s.Store.Get(claimKeyOf(v))
	if !ok || v.DeletionTimestamp != nil {
		return nil, nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || claim.Spec.VolumeName == v.Name {
		return claim, err
	}
	if claim.Spec.VolumeName != "" {
		return nil, nil
	}
	last, err := retainedVolume(s.Term, row.Key)
	if err != nil || last == nil || last.Name != v.Name {
		return nil, err
	}
	return claim, nil
}

func claimKeyOf(v *corev1.PersistentVolume) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: v.Spec.ClaimRef.Namespace, Name: v.Spec.ClaimRef.Name}
}

// bound reconciles a volume whose claim exists.
func (s *syncPass) bound(v *corev1.PersistentVolume, version uint64, claim *corev1.PersistentVolumeClaim) error {
	updated, err := object.AnnotateVolumeWithClaim(v, claim)
	if err != nil {
		return err
	}
	changed := s.recordUse(v) || updated
	// A deleted claim that waits for finalizers must not undo the discarding of its data.
	if _, released := storage.KeptUntil(v); released && claim.DeletionTimestamp == nil || v.Spec.ClaimRef.UID != claim.UID {
		storage.ReclaimVolume(v, claim)
		changed = true
	}
	size := claim.Spec.Resources.Requests[corev1.ResourceStorage]
	capacity := v.Spec.Capacity[corev1.ResourceStorage]
	grows := size.Cmp(capacity) > 0
	if grows {
		v.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: size}
		changed = true
	}
	if own := storage.OwnershipOf(v); own.New {
		used, err := s.used(v)
		if err != nil {
			return err
		}
		if used {
			own.New = false
			changed = true
			storage.SetOwnership(v, own)
		}
	}
	if changed {
		if err := s.put(v, version); err != nil {
			return err
		}
	}
	if claim.Status.Phase == corev1.ClaimBound && !grows {
		return nil
	}
	if claim.Spec.VolumeName == "" {
		s.events = append(s.events, controller.NewEvent(controller.AboutObject(claim), corev1.EventTypeNormal, "DataIsBack",
			"bound to volume "+v.Name+", which has the data of the deleted claim with the same name"))
	}
	claimVersion := object.Version(claim)
	storage.BindClaim(claim, v)
	return s.put(claim, claimVersion)
}

// mounted reports whether an unfinished Pod on the volume's node uses the volume.
func (s *syncPass) mounted(v *corev1.PersistentVolume) (bool, error) {
	for _, row := range s.Store.List(object.KindPod, v.Spec.ClaimRef.Namespace, object.NodeIndex(storage.VolumeNode(v))) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return false, err
		}
		if core.UsesVolume(pod, v.Spec.CSI.VolumeHandle) && !core.PodFinished(pod) {
			return true, nil
		}
	}
	return false, nil
}

// used reports whether a container that mounts the volume has ever started.
func (s *syncPass) used(v *corev1.PersistentVolume) (bool, error) {
	for _, row := range s.Store.List(object.KindPod, v.Spec.ClaimRef.Namespace, object.NodeIndex(storage.VolumeNode(v))) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return false, err
		}
		if podVolume, err := core.PodVolumeOf(pod, v.Spec.ClaimRef.Name); err == nil && podVolume.ID == v.Spec.CSI.VolumeHandle && core.StartedWith(pod, v.Spec.ClaimRef.Name) {
			return true, nil
		}
	}
	return false, nil
}

// updateAssignments records in each node's VolumeAssignment which of the node's volumes are
// deleted, and how long to keep their data.
func (s *syncPass) updateAssignments() error {
	for name, volumes := range s.deleted {
		ops, err := object.UpdateVolumeAssignment(s.Store, s.Format(), name, func(a *storage.VolumeAssignment) { a.Deleted = volumes })
		if err != nil {
			return err
		}
		s.ops = append(s.ops, ops...)
	}
	return nil
}

func (s *syncPass) put(obj object.Object, version uint64) error {
	op, err := object.Put(obj, version)
	s.ops = append(s.ops, op)
	return err
}
