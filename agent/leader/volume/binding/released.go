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
	settleEvery = 10 * time.Second
	// forgetAfter is how long a volume whose data may go is listed if its node never says that it has
	// deleted it.
	forgetAfter = time.Hour
)

// A Lifecycle keeps PersistentVolumes consistent with their claims during one leader term.
type Lifecycle struct {
	*controller.Term
	settled   uint64 // the cache's VolumeGeneration at the last sync
	settledAt time.Time
	bin       bin
	waits     map[types.UID]controller.Event // the last event of each unbound claim
}

// NewLifecycle returns a Lifecycle for one term.
func NewLifecycle(t *controller.Term) *Lifecycle {
	return &Lifecycle{Term: t, waits: map[types.UID]controller.Event{}}
}

// Sync brings PersistentVolumes in line with their claims: those whose claim is gone
// are released, and their data kept for a while; those whose claim names them again are bound.
func (p *Lifecycle) Sync(ctx context.Context) error {
	p.Cache.Lock()
	news, some, ending := p.Cache.VolumeGeneration, len(p.Cache.Volumes)+len(p.Cache.Claims) > 0, p.Cache.EndingClaims()
	p.Cache.Unlock()
	if !some || news == p.settled && !ending && time.Since(p.settledAt) < settleEvery {
		return nil
	}
	release, err := p.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	s := settling{Term: p.Term, now: p.Now(), deleted: map[string]map[string]time.Time{}, bin: &p.bin, passed: p.bin.tick()}
	for _, row := range p.Store.List(object.KindPersistentVolume, "", "") {
		if err := s.volume(row); err != nil {
			return err
		}
	}
	if err := errors.Join(s.manual(p), s.tellNodes()); err != nil {
		return err
	}
	if _, err := p.Commit(ctx, s.ops); err != nil {
		return err
	}
	p.Events.Add(s.events...)
	p.settled, p.settledAt = news, time.Now()
	return nil
}

// A settling is one pass over all PersistentVolumes.
type settling struct {
	*controller.Term
	now     time.Time
	ops     []*logv1.Op
	events  []controller.Event
	deleted map[string]map[string]time.Time // until when volumes are kept, by node, by ID
	inUse   map[string]bool                 // claims of Pods
	bin     *bin
	passed  time.Duration // since the last pass
}

func (s *settling) volume(row *state.Row) error {
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil || v.Spec.ClaimRef == nil || !storage.IsOwnVolume(v) {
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
	case !released, mounted && later.Sub(until) > time.Hour: // the time begins when its last Pod ends
		until = later
		storage.ReleaseVolume(v, until)
		s.bin.restart(v)
		err = s.put(v, row.Version)
	case !mounted:
		over, news := s.bin.keep(v, s.passed, s.now)
		if over {
			until = s.now
			storage.EndVolume(v, until)
		}
		if over || news {
			err = s.put(v, row.Version)
		}
	}
	if err != nil {
		return err
	}
	late := s.now.After(until.Add(forgetAfter)) && s.silent(node)
	if !mounted && v.DeletionTimestamp != nil && (late || s.Cache.IsRemoved(v.Name)) {
		s.ops = append(s.ops, object.Delete(row.Key, row.Version))
		return nil
	}
	s.deleted[node][v.Spec.CSI.VolumeHandle] = untilOnNode(v)
	return nil
}

// silent tells whether a node cannot say that it has deleted data: it is not in the cluster, or of a
// build that says nothing. Any other is told to delete it until it has.
func (s *settling) silent(node string) bool {
	return s.Cache.UidOf(node) == "" || s.Format() < storage.FormatVolumeCopies && s.Cache.IsReady(node)
}

// claimOf returns the claim that a volume is bound to, nil if that is gone or has another. A new
// claim gets the volume that the last one of its name had.
func (s *settling) claimOf(v *corev1.PersistentVolume) (*corev1.PersistentVolumeClaim, error) {
	row, there := s.Store.Get(claimKeyOf(v))
	if !there || v.DeletionTimestamp != nil {
		return nil, nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || claim.Spec.VolumeName == v.Name {
		return claim, err
	}
	if claim.Spec.VolumeName != "" {
		return nil, nil
	}
	last, err := keptVolume(s.Term, row.Key)
	if err != nil || last == nil || last.Name != v.Name {
		return nil, err
	}
	return claim, nil
}

func claimKeyOf(v *corev1.PersistentVolume) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: v.Spec.ClaimRef.Namespace, Name: v.Spec.ClaimRef.Name}
}

// bound sees to a volume that has its claim.
func (s *settling) bound(v *corev1.PersistentVolume, version uint64, claim *corev1.PersistentVolumeClaim) error {
	noted, err := object.NoteClaim(v, claim)
	if err != nil {
		return err
	}
	changed := s.noteUse(v) || noted
	if _, released := storage.KeptUntil(v); released || v.Spec.ClaimRef.UID != claim.UID {
		storage.ReclaimVolume(v, claim)
		changed = true
	}
	size, has := claim.Spec.Resources.Requests[corev1.ResourceStorage], v.Spec.Capacity[corev1.ResourceStorage]
	grows := size.Cmp(has) > 0
	if grows {
		v.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: size}
		changed = true
	}
	if v.Annotations[storage.AnnotationVolumeNew] != "" {
		used, err := s.used(v)
		if err != nil {
			return err
		}
		if used {
			delete(v.Annotations, storage.AnnotationVolumeNew)
			changed = true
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
			"it has volume "+v.Name+" of the claim of this name that was deleted, with its data"))
	}
	at := object.Version(claim)
	storage.BindClaim(claim, v)
	return s.put(claim, at)
}

// mounted tells whether a Pod on the node of a volume has it.
func (s *settling) mounted(v *corev1.PersistentVolume) (bool, error) {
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

// used tells whether a container that mounts a volume was ever started.
func (s *settling) used(v *corev1.PersistentVolume) (bool, error) {
	for _, row := range s.Store.List(object.KindPod, v.Spec.ClaimRef.Namespace, object.NodeIndex(storage.VolumeNode(v))) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return false, err
		}
		if has, err := core.PodVolumeOf(pod, v.Spec.ClaimRef.Name); err == nil && has.ID == v.Spec.CSI.VolumeHandle && core.StartedWith(pod, v.Spec.ClaimRef.Name) {
			return true, nil
		}
	}
	return false, nil
}

// tellNodes records for each node which of its volumes were deleted, and until when to keep them.
func (s *settling) tellNodes() error {
	for name, volumes := range s.deleted {
		ops, err := object.UpdateVolumeAssignment(s.Store, s.Format(), name, func(a *storage.VolumeAssignment) { a.Deleted = volumes })
		if err != nil {
			return err
		}
		s.ops = append(s.ops, ops...)
	}
	return nil
}

func (s *settling) put(obj object.Object, version uint64) error {
	op, err := object.Put(obj, version)
	s.ops = append(s.ops, op)
	return err
}
