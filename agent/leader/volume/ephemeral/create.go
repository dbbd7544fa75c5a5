package ephemeral

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A creator creates the missing claims of one Pod. Its methods return false for done if a claim
// cannot be created yet.
type creator struct {
	term      *controller.Term
	admission *controller.Admission
	pod       *corev1.Pod
}

// createClaims creates the claims that a Pod lacks, and requests a retry if some must wait.
func (c *Controller) createClaims(ctx context.Context, key state.Key, pod *corev1.Pod) error {
	admission := c.term.NewAdmission(c.queue, key, controller.AboutObject(pod))
	defer admission.End()

	if pod.DeletionTimestamp != nil || core.PodFinished(pod) {
		return nil
	}

	creator := &creator{term: c.term, admission: &admission, pod: pod}
	retry := false
	for i := range pod.Spec.Volumes {
		done, err := creator.ensureClaim(ctx, &pod.Spec.Volumes[i])
		if err != nil {
			return err
		}
		if !done {
			retry = true
		}
	}

	if retry {
		return reconcile.After(retryInterval)
	}
	return nil
}

func (c *creator) ensureClaim(ctx context.Context, volume *corev1.Volume) (done bool, err error) {
	if volume.Ephemeral != nil {
		return c.ensureEphemeralClaim(ctx, volume)
	}
	return c.ensureReplicaClaim(ctx, volume)
}

// ensureEphemeralClaim creates the claim of an ephemeral volume unless the claim exists.
func (c *creator) ensureEphemeralClaim(ctx context.Context, volume *corev1.Volume) (done bool, err error) {
	name := core.ClaimOf(c.pod, volume)
	if row, exists := c.term.Store.Get(claimKey(c.pod.Namespace, name)); exists {
		existing, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return false, err
		}
		if metav1.IsControlledBy(existing, c.pod) {
			return true, nil
		}
		c.reportRefusal(name, "a claim with this name already exists and does not belong to the Pod")
		return false, nil
	}

	template := volume.Ephemeral.VolumeClaimTemplate
	return c.create(ctx, &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Name:            name,
			Labels:          template.Labels,
			Annotations:     object.InheritedAnnotations(template.Annotations),
			OwnerReferences: []metav1.OwnerReference{object.ControllerRef(c.pod)},
		},
		Spec: template.Spec,
	})
}

// create stores a new claim in the Pod's namespace, unless a webhook, a quota or a LimitRange holds
// it back.
func (c *creator) create(ctx context.Context, draft *corev1.PersistentVolumeClaim) (done bool, err error) {
	draft.Namespace = c.pod.Namespace
	draft.UID = types.UID(c.term.UID())
	draft.CreationTimestamp = controller.Stamp(c.term.Now())
	draft.Generation = 1
	draft.Status.Phase = corev1.ClaimPending

	reviewed := c.admission.Object(draft, "ephemeral-volume-controller")
	claim, admitted := reviewed.(*corev1.PersistentVolumeClaim)
	if !admitted {
		return false, nil
	}

	c.term.Cache.Lock()
	limitRanges, _ := c.term.Cache.Limits(c.pod.Namespace)
	c.term.Cache.Unlock()
	if why := quota.ForbidClaim(claim, limitRanges); why != "" {
		c.reportRefusal(claim.Name, why)
		return false, nil
	}

	op, err := object.Put(claim, 0)
	if err != nil {
		return false, err
	}
	ops := []*logv1.Op{op}

	guards, err := store.CheckCounts(c.term.Store, ops)
	var refused *store.Error
	if errors.As(err, &refused) {
		c.reportRefusal(claim.Name, refused.Why)
		return false, nil
	}
	if err != nil {
		return false, err
	}

	ops = append(ops, guards...)
	if _, err := c.term.Commit(ctx, ops); err != nil {
		return false, err
	}
	return true, nil
}

// reportRefusal records an event on the Pod that explains why a claim was not created.
func (c *creator) reportRefusal(claim, why string) {
	about := controller.AboutObject(c.pod)
	text := "cannot create persistentvolumeclaim " + claim + " yet: " + why
	c.term.Events.Add(controller.NewEvent(about, corev1.EventTypeWarning, "FailedCreate", text))
}
