// Package ephemeral creates the claims that belong to individual Pods. The claim of an ephemeral
// volume is deleted with its Pod. The claim of a per-replica volume outlives its Pod. Other
// packages bind the claims and delete the data.
package ephemeral

import (
	"context"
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
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// retryInterval is how often to retry creating a claim that a quota or LimitRange forbids, or whose
// name is taken.
const retryInterval = 5 * time.Second

// A Controller creates the claims of Pods and deletes ephemeral ones with their Pods.
type Controller struct {
	term  *controller.Term
	queue *reconcile.Queue[state.Key] // Pod keys
}

// New returns a controller for one term.
func New(term *controller.Term) *Controller {
	return &Controller{term: term, queue: controller.NewQueue()}
}

// Controller returns the controller for the leader to run.
func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name:      "ephemeral volumes",
		Queue:     c.queue,
		Reconcile: c.reconcile,
		Keys:      c.keys,
		Resync:    controller.ResyncEvery,
		Watches:   cache.Watches{OnPod: c.onPod},
	}
}

func (c *Controller) onPod(old, cur *cache.Pod) {
	if cur == nil {
		if old.Ephemeral {
			c.queue.Add(old.Key)
		}
		return
	}

	created := old == nil || old.Uid != cur.Uid
	if created && needsClaims(cur) {
		c.queue.Add(cur.Key)
	}
}

// needsClaims reports whether a Pod may need ephemeral or per-replica claims.
func needsClaims(pod *cache.Pod) bool { return pod.Ephemeral || pod.Replica > 0 }

// keys returns the Pods that need ephemeral or per-replica claims, and the owners of existing
// ephemeral claims.
func (c *Controller) keys() []state.Key {
	var keys []state.Key

	c.term.Cache.Lock()
	for key, pod := range c.term.Cache.Pods {
		if needsClaims(pod) {
			keys = append(keys, key)
		}
	}
	c.term.Cache.Unlock()

	for _, row := range c.term.Store.List(object.KindPersistentVolumeClaim, "", "") {
		if !hasOwner(row) {
			continue
		}
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err == nil && core.IsEphemeralClaim(claim) {
			keys = append(keys, ownerKey(claim))
		}
	}
	return keys
}

// hasOwner reports whether an object has an owner, without decoding it.
func hasOwner(row *state.Row) bool {
	return slices.ContainsFunc(row.Index, func(entry string) bool {
		return strings.HasPrefix(entry, kind.IndexOwner)
	})
}

// ownerKey returns the key of the Pod that controls an ephemeral claim.
func ownerKey(claim *corev1.PersistentVolumeClaim) state.Key {
	owner := metav1.GetControllerOfNoCopy(claim)
	return state.Key{Kind: object.KindPod, Namespace: claim.Namespace, Name: owner.Name}
}

func claimKey(namespace, name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}
}

func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	release, err := c.term.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()

	pod := &corev1.Pod{} // stands for a deleted Pod: it has no volumes and owns no claims
	if row, exists := c.term.Store.Get(key); exists {
		pod, err = object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
	}

	// Commit the deletions first, because the names may be reused.
	if err := c.deleteOrphans(ctx, key, pod.UID); err != nil {
		return err
	}
	return c.createClaims(ctx, key, pod)
}

// deleteOrphans deletes the claims and data of earlier Pods with this name. uid identifies the
// current Pod, if there is one.
func (c *Controller) deleteOrphans(ctx context.Context, pod state.Key, uid types.UID) error {
	var ops []*logv1.Op
	for _, row := range c.term.Store.List(object.KindPersistentVolumeClaim, pod.Namespace, "") {
		if !strings.HasPrefix(row.Key.Name, pod.Name+"-") {
			continue
		}
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		if !isOrphan(claim, pod, uid) {
			continue
		}

		ops = append(ops, object.Remove(row, c.term.Now()))
		if object.HasFinalizers(row) {
			continue // the data must outlive the finalizers; it is then retained like that of any claim
		}

		op, err := c.expireVolume(claim)
		if err != nil {
			return err
		}
		if op != nil {
			ops = append(ops, op)
		}
	}

	if len(ops) == 0 {
		return nil
	}
	_, err := c.term.Commit(ctx, ops)
	return err
}

// isOrphan reports whether a claim is to be deleted with a Pod that had this key and another UID.
func isOrphan(claim *corev1.PersistentVolumeClaim, pod state.Key, uid types.UID) bool {
	if !core.DeletedWithPod(claim) || ownerKey(claim) != pod {
		return false
	}
	return metav1.GetControllerOfNoCopy(claim).UID != uid
}

// expireVolume returns the operation that deletes a claim's data without retaining it, or nil if
// there is no data that may be deleted.
func (c *Controller) expireVolume(claim *corev1.PersistentVolumeClaim) (*logv1.Op, error) {
	key := state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}
	row, exists := c.term.Store.Get(key)
	if !exists {
		return nil, nil
	}
	pv, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		return nil, err
	}

	if !storage.IsManaged(pv) || storage.Retained(pv) {
		return nil, nil // user-created, or to be retained
	}
	if ref := pv.Spec.ClaimRef; ref == nil || ref.UID != claim.UID {
		return nil, nil
	}

	storage.ExpireVolume(pv, c.term.Now())
	return object.Put(pv, row.Version)
}
