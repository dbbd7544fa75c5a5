// Package ephemeral creates the claims that belong to individual Pods. The claim of an ephemeral
// volume is deleted with its Pod. The claim of a per-replica volume outlives its Pod. Other
// packages bind the claims and delete the data.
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
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// retryInterval is how often to retry creating a claim that a quota or LimitRange forbids, or whose
// name is taken.
const retryInterval = 5 * time.Second

// A Controller creates the claims of Pods and deletes ephemeral ones with their Pods.
type Controller struct {
	*controller.Term
	queue *reconcile.Queue[state.Key] // Pod keys
}

func New(t *controller.Term) *Controller { return &Controller{Term: t, queue: controller.NewQueue()} }

func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "ephemeral volumes", Queue: c.queue, Reconcile: c.reconcile, Keys: c.keys, Resync: controller.ResyncEvery,
		Watches: cache.Watches{OnPod: func(old, cur *cache.Pod) {
			switch {
			case cur == nil && old.Ephemeral, cur != nil && (cur.Ephemeral || cur.Replica > 0) && (old == nil || old.Uid != cur.Uid):
				c.queue.Add(cmp.Or(cur, old).Key)
			}
		}},
	}
}

// keys returns the Pods that need ephemeral or per-replica claims, and the owners of existing
// ephemeral claims.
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
		if claim, err := object.Decode[corev1.PersistentVolumeClaim](row); err == nil && core.IsEphemeralClaim(claim) {
			out = append(out, ownerKey(claim))
		}
	}
	return out
}

func ownerKey(claim *corev1.PersistentVolumeClaim) state.Key {
	return state.Key{Kind: object.KindPod, Namespace: claim.Namespace, Name: metav1.GetControllerOfNoCopy(claim).Name}
}

func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	release, err := c.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	pod := &corev1.Pod{}
	if row, ok := c.Store.Get(key); ok {
		if pod, err = object.Decode[corev1.Pod](row); err != nil {
			return err
		}
	}
	ops, err := c.deleteOrphans(key, pod.UID)
	if err != nil {
		return err
	}
	if len(ops) > 0 { // commit first, because the names may be reused
		if _, err := c.Commit(ctx, ops); err != nil {
			return err
		}
	}
	admission := c.NewAdmission(c.queue, key, controller.AboutObject(pod))
	defer admission.End()
	retry := false
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if pod.DeletionTimestamp == nil && !core.PodFinished(pod) {
			create := c.createReplicaClaim
			if v.Ephemeral != nil {
				create = c.createEphemeralClaim
			}
			created, err := create(ctx, &admission, pod, v)
			if err != nil {
				return err
			}
			retry = retry || !created
		}
	}
	if retry {
		return reconcile.After(retryInterval)
	}
	return nil
}

// deleteOrphans returns the operations that delete the claims and data of earlier Pods with this
// name.
func (c *Controller) deleteOrphans(key state.Key, uid types.UID) (ops []*logv1.Op, err error) {
	for _, row := range c.Store.List(object.KindPersistentVolumeClaim, key.Namespace, "") {
		if !strings.HasPrefix(row.Key.Name, key.Name+"-") {
			continue
		}
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return nil, err
		}
		if !core.DeletedWithPod(claim) || ownerKey(claim) != key || metav1.GetControllerOfNoCopy(claim).UID == uid {
			continue
		}
		ops = append(ops, object.Remove(row, c.Now()))
		if object.HasFinalizers(row) {
			continue // the data must outlive the finalizers; it is then retained like that of any claim
		}
		volumeRow, ok := c.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
		if !ok {
			continue
		}
		v, err := object.Decode[corev1.PersistentVolume](volumeRow)
		if err != nil {
			return nil, err
		}
		if ref := v.Spec.ClaimRef; !storage.IsManaged(v) || storage.Retained(v) || ref == nil || ref.UID != claim.UID {
			continue // user-created, or to be retained
		}
		storage.ExpireVolume(v, c.Now())
		op, err := object.Put(v, volumeRow.Version)
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
	}
	return ops, nil
}

// createEphemeralClaim creates the claim of an ephemeral volume unless the claim exists. If the
// claim cannot be created yet, it returns false and records an event on the Pod.
func (c *Controller) createEphemeralClaim(ctx context.Context, admission *controller.Admission, pod *corev1.Pod, v *corev1.Volume) (created bool, err error) {
	template := v.Ephemeral.VolumeClaimTemplate
	name := core.ClaimOf(pod, v)
	if row, ok := c.Store.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pod.Namespace, Name: name}); ok {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil || metav1.IsControlledBy(claim, pod) {
			return true, err
		}
		return c.refuse(pod, name, "a claim with this name already exists and does not belong to the Pod")
	}
	return c.create(ctx, admission, pod, &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Labels: template.Labels, Annotations: object.InheritedAnnotations(template.Annotations), OwnerReferences: []metav1.OwnerReference{object.ControllerRef(pod)},
		},
		Spec: template.Spec,
	})
}

// refuse records an event that explains why a Pod's claim was not created.
func (c *Controller) refuse(pod *corev1.Pod, claim, why string) (created bool, err error) {
	c.Events.Add(controller.NewEvent(controller.AboutObject(pod), corev1.EventTypeWarning, "FailedCreate", "cannot create persistentvolumeclaim "+claim+" yet: "+why))
	return false, nil
}

// create stores a new claim in the Pod's namespace, unless a webhook, a quota or a LimitRange holds
// it back.
func (c *Controller) create(ctx context.Context, admission *controller.Admission, pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) (created bool, err error) {
	claim.Namespace = pod.Namespace
	claim.UID = types.UID(c.UID())
	claim.CreationTimestamp = controller.Stamp(c.Now())
	claim.Generation = 1
	claim.Status.Phase = corev1.ClaimPending
	claim, admitted := admission.Object(claim, "ephemeral-volume-controller").(*corev1.PersistentVolumeClaim)
	if !admitted {
		return false, nil
	}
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
