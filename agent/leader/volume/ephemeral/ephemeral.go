// Package ephemeral creates the claims that a Pod needs for itself: those of its ephemeral volumes,
// which it also deletes with the Pod, and those of per-replica volumes, which outlive the Pod.
// Other packages bind the claims and delete the data.
package ephemeral

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// lookForRoom is how often a claim is tried again that its namespace does not allow, or whose name
// another has.
const lookForRoom = 5 * time.Second

// A Controller makes the claims of Pods, and deletes them with these.
type Controller struct {
	*controller.Term
	queue *reconcile.Queue[state.Key] // Pods, by their names
}

func New(t *controller.Term) *Controller { return &Controller{Term: t, queue: controller.NewQueue()} }

func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "ephemeral volumes", Queue: c.queue, Reconcile: c.reconcile, Keys: c.keys, Resync: controller.ResyncEvery,
		Watches: cache.Watches{OnPod: func(old, now *cache.Pod) {
			switch {
			case now == nil && old.Ephemeral, now != nil && (now.Ephemeral || now.Replica > 0) && (old == nil || old.Uid != now.Uid):
				c.queue.Add(cmp.Or(now, old).Key)
			}
		}},
	}
}

// keys are the Pods that have such claims, and those whose claims are there.
func (c *Controller) keys() []state.Key {
	var out []state.Key
	c.Cache.Lock()
	for key, p := range c.Cache.Pods {
		if p.Ephemeral || p.Replica > 0 {
			out = append(out, key)
		}
	}
	c.Cache.Unlock()
	for _, row := range c.Store.List(object.KindPersistentVolumeClaim, "", "") {
		if !slices.ContainsFunc(row.Index, func(s string) bool { return strings.HasPrefix(s, kind.IndexOwner) }) {
			continue
		}
		if claim, err := object.Decode[corev1.PersistentVolumeClaim](row); err == nil && core.GoesWithPod(claim) {
			out = append(out, podOf(claim))
		}
	}
	return out
}

func podOf(claim *corev1.PersistentVolumeClaim) state.Key {
	return state.Key{Kind: object.KindPod, Namespace: claim.Namespace, Name: metav1.GetControllerOfNoCopy(claim).Name}
}

func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	release, err := c.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	pod := &corev1.Pod{}
	if row, there := c.Store.Get(key); there {
		if pod, err = object.Decode[corev1.Pod](row); err != nil {
			return err
		}
	}
	ops, err := c.leftovers(key, pod.UID)
	if err != nil {
		return err
	}
	if len(ops) > 0 { // their names may be needed again
		if _, err := c.Commit(ctx, ops); err != nil {
			return err
		}
	}
	waits := false
	for i := range pod.Spec.Volumes {
		if v := &pod.Spec.Volumes[i]; pod.DeletionTimestamp == nil && !core.PodFinished(pod) {
			create := c.createReplicaClaim
			if v.Ephemeral != nil {
				create = c.makeClaim
			}
			made, err := create(ctx, pod, v)
			if err != nil {
				return err
			}
			waits = waits || !made
		}
	}
	if waits {
		return reconcile.After(lookForRoom)
	}
	return nil
}

// leftovers deletes the claims of a Pod of this name that is gone, and their data.
func (c *Controller) leftovers(key state.Key, uid types.UID) (ops []*logv1.Op, err error) {
	for _, row := range c.Store.List(object.KindPersistentVolumeClaim, key.Namespace, "") {
		if !strings.HasPrefix(row.Key.Name, key.Name+"-") {
			continue
		}
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return nil, err
		}
		if !core.GoesWithPod(claim) || podOf(claim) != key || metav1.GetControllerOfNoCopy(claim).UID == uid {
			continue
		}
		ops = append(ops, object.Delete(row.Key, row.Version))
		at, there := c.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
		if !there {
			continue
		}
		v, err := object.Decode[corev1.PersistentVolume](at)
		if err != nil {
			return nil, err
		}
		if ref := v.Spec.ClaimRef; !storage.IsOwnVolume(v) || v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain || ref == nil || ref.UID != claim.UID {
			continue // a person made it, or wants to keep it
		}
		storage.EndVolume(v, c.Now())
		op, err := object.Put(v, at.Version)
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
	}
	return ops, nil
}

// makeClaim makes the claim of a volume, unless it is there. It is false while something is in the
// way, which an event on the Pod tells.
func (c *Controller) makeClaim(ctx context.Context, pod *corev1.Pod, v *corev1.Volume) (made bool, err error) {
	template := v.Ephemeral.VolumeClaimTemplate
	name := core.ClaimOf(pod, v)
	if row, there := c.Store.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pod.Namespace, Name: name}); there {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil || metav1.IsControlledBy(claim, pod) {
			return true, err
		}
		return c.refuse(pod, name, "there is one of this name that is not the Pod's own")
	}
	return c.create(ctx, pod, &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Labels: template.Labels, Annotations: template.Annotations, OwnerReferences: []metav1.OwnerReference{object.Controls(pod)},
		},
		Spec: template.Spec,
	})
}

// refuse records an event that explains why a Pod's claim was not created.
func (c *Controller) refuse(pod *corev1.Pod, claim, why string) (created bool, err error) {
	c.Events.Add(controller.NewEvent(controller.AboutObject(pod), corev1.EventTypeWarning, "FailedCreate", "persistentvolumeclaim "+claim+" has to wait: "+why))
	return false, nil
}

// create stores a new claim in the Pod's namespace, unless a quota or a LimitRange forbids it.
func (c *Controller) create(ctx context.Context, pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) (created bool, err error) {
	claim.Namespace, claim.UID, claim.CreationTimestamp, claim.Generation = pod.Namespace, types.UID(c.UID()), controller.Stamp(c.Now()), 1
	claim.Status.Phase = corev1.ClaimPending
	c.Cache.Lock()
	ranges, _ := c.Cache.Limits(pod.Namespace)
	c.Cache.Unlock()
	if why := quota.ForbidClaim(claim, ranges); why != "" {
		return c.refuse(pod, claim.Name, why)
	}
	op, err := object.Put(claim, 0)
	if err != nil {
		return false, err
	}
	guards, err := store.CheckCounts(c.Store, []*logv1.Op{op})
	var refused *store.Error
	if errors.As(err, &refused) {
		return c.refuse(pod, claim.Name, refused.Why)
	}
	if err != nil {
		return false, err
	}
	_, err = c.Commit(ctx, append([]*logv1.Op{op}, guards...))
	return err == nil, err
}
