package deployment

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// A Deployment treats the Pods of a ReplicaSet that it has adopted as old Pods. The transaction that
// stops such a Pod also scales the ReplicaSet down, so that it creates no replacement.

// annotationRevision holds the revision number of a ReplicaSet that Kubernetes created.
const annotationRevision = "deployment.kubernetes.io/revision"

// An adoptedSet is the cached view of a ReplicaSet whose controller is a Deployment.
type adoptedSet struct {
	key        state.Key
	uid        string
	version    uint64
	deployment string // UID
	replicas   int32
	number     int64 // its revision number, or 0
}

// putReplicaSet indexes a ReplicaSet. row is nil if it was deleted.
func (d *Controller) putReplicaSet(key state.Key, row *state.Row) error {
	if old := d.adopted[key]; old != nil {
		delete(d.adopted, key)
		d.enqueue(old.deployment)
	}
	if row == nil || len(object.OwnerUIDs(row)) == 0 {
		return nil
	}
	set, err := object.Decode[appsv1.ReplicaSet](row)
	if err != nil {
		return err
	}
	owner := object.BuiltinController(set)
	if owner == nil || owner.Kind != object.KindDeployment || set.Spec.Replicas == nil {
		return nil
	}
	number, _ := strconv.ParseInt(set.Annotations[annotationRevision], 10, 63) // 0 if it is malformed
	d.adopted[key] = &adoptedSet{key: key, uid: row.UID, version: row.Version, deployment: string(owner.UID), replicas: *set.Spec.Replicas, number: number}
	d.enqueue(string(owner.UID))
	return nil
}

func (d *Controller) enqueue(uid string) {
	if key, ok := d.deployments[uid]; ok {
		d.queue.Add(key)
	}
}

// adoptedPodChanged enqueues the Deployment that has adopted a Pod's ReplicaSet.
func (d *Controller) adoptedPodChanged(p *cache.Pod) {
	for _, set := range d.adopted {
		if set.uid == p.Owner {
			d.enqueue(set.deployment)
		}
	}
}

// adoptedSets returns the Deployment's ReplicaSets, ordered by name.
func (e *rollout) adoptedSets() (out []*adoptedSet) {
	for _, key := range slices.SortedFunc(maps.Keys(e.adopted), state.Key.Compare) {
		if set := e.adopted[key]; set.deployment == e.row.UID {
			out = append(out, set)
		}
	}
	return out
}

// adoptReplicaSets adopts the ownerless ReplicaSets that match the selector, and reports whether it
// adopted any. Adoption replaces their Pods, so it happens only when a user has created or changed
// the Deployment, and never because of an upgrade.
func (e *rollout) adoptReplicaSets() (adopted bool, err error) {
	if !e.specChanged() || e.d.Spec.Selector == nil || e.Cache.Terminating[e.d.Namespace] {
		return false, nil
	}
	match, err := metav1.LabelSelectorAsSelector(e.d.Spec.Selector)
	if err != nil {
		return false, fmt.Errorf("selector of %s: %w", e.row.Key, err)
	}
	for _, row := range e.Store.List(object.KindReplicaSet, e.d.Namespace, "") {
		if match.Empty() || controller.Full(e.out.Ops) || !match.Matches(labels.Set(object.Labels(row))) {
			continue
		}
		set, err := object.Decode[appsv1.ReplicaSet](row)
		if err != nil {
			return false, err
		}
		if set.DeletionTimestamp != nil || metav1.GetControllerOfNoCopy(set) != nil {
			continue
		}
		set.OwnerReferences = append(set.OwnerReferences, object.ControllerRef(e.d))
		if err := e.out.Put(set, row.Version); err != nil {
			return false, err
		}
		e.out.AddEvent(e.out.About, corev1.EventTypeNormal, "Adopted", "adopted replicaset/%s because it matches the selector; its Pods will be replaced", set.Name)
		adopted = true
	}
	if adopted {
		e.out.Ops = append(e.out.Ops, object.Check(e.row.Key, e.row.Version))
		e.reached = e.stages[e.row.UID]
	}
	return adopted, nil
}

// specChanged reports whether this is the first step for the Deployment's spec.
func (e *rollout) specChanged() bool { return e.d.Status.ObservedGeneration != e.d.Generation }

// shrinkAdopted scales each adopted ReplicaSet down to the Pods that the step leaves it. Unless the
// rollout can do without them, the ReplicaSet still replaces Pods that it loses otherwise.
// shrinkAdopted also deletes empty ReplicaSets, except for the first keep.
func (e *rollout) shrinkAdopted(keep int) error {
	for _, set := range e.sets {
		pods := e.Cache.ByOwner[set.uid]
		var left int32
		removes := false
		for _, p := range pods {
			switch {
			case !p.Active():
			case slices.ContainsFunc(e.step.remove, func(r removal) bool { return r.pod == p }):
				removes = true
			default:
				left++
			}
		}
		if set.replicas == 0 && len(pods) == 0 {
			keep--
			if keep < 0 {
				e.out.Ops = append(e.out.Ops, object.RemoveAt(e.Store, set.key, set.version, e.now))
			}
		}
		if left >= set.replicas || !removes && e.isProgressing() {
			continue
		}
		row, ok := e.Store.Get(set.key)
		if !ok || row.Version != set.version {
			return &state.ConflictError{Key: set.key, Want: set.version}
		}
		obj, err := object.Decode[appsv1.ReplicaSet](row)
		if err != nil {
			return err
		}
		obj.Spec.Replicas = &left
		obj.Generation++
		if err := e.out.Put(obj, set.version); err != nil {
			return err
		}
	}
	return nil
}

// spareAdopted cancels the removal of Pods that their ReplicaSet must keep for now. In a batch, its
// own planner may write the same rows. While no new Pod is ready, it replaces its lost Pods, as the
// proven revision would.
func (e *rollout) spareAdopted() {
	if len(e.sets) == 0 {
		return
	}
	onTrial := len(e.pods.current) > 0 && !e.strategy.recreate && !e.strategy.exclusive &&
		!slices.ContainsFunc(e.pods.current, func(p *cache.Pod) bool { return p.Ready || p.Waiting() })
	e.step.remove = slices.DeleteFunc(e.step.remove, func(r removal) bool {
		return r.pod.OwnerKind != object.KindRevision && (e.batched || onTrial && r.pod.Active() && !r.pod.Ready)
	})
}
