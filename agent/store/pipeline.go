package store

import (
	"reflect"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/store/internal/claims"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/projects"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/agent/store/internal/workloads"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A step checks or completes a write to the kinds that it applies to.
type step struct {
	applies func(*object.Kind) bool
	run     func(*request.Write) error
}

// phases holds the mutations, the validations and the assignments.
type phases [3][]step

func anyKind(*object.Kind) bool    { return true }
func withPods(k *object.Kind) bool { return k.PodTemplate != nil }
func writable(k *object.Kind) bool { return k.Manifest || k.Fields != nil }

func kinds(names ...string) func(*object.Kind) bool {
	return func(k *object.Kind) bool { return slices.Contains(names, k.Name) }
}

// policy marks a step as one of RulePolicies.
func policy(run func(*request.Write) error) func(*request.Write) error {
	return func(w *request.Write) error {
		if w.By.Exempt(request.RulePolicies) {
			return nil
		}
		return run(w)
	}
}

// unlessFinalizing skips a step for a change that leaves the spec of a terminating object as it is.
// Otherwise a rule that has become stricter could prevent the removal of a finalizer.
func unlessFinalizing(run func(*request.Write) error) func(*request.Write) error {
	return func(w *request.Write) error {
		if w.Old != nil && w.Old.GetDeletionTimestamp() != nil && w.Old.GetGeneration() == w.Next.GetGeneration() {
			return nil
		}
		return run(w)
	}
}

// mutations returns the steps that complete an object that a user has written, and reject it if it
// is unusable.
func (s *Store) mutations() []step {
	return []step{
		{withPods, s.workloads.MarkKubernetesDefaults},
		{kinds(object.KindDeployment), s.workloads.DefaultLiveConfig},
		{withPods, redirectRestart},
		{withPods, s.workloads.MarkRolloutSource},
		{kinds(object.KindPod), func(w *request.Write) error {
			if w.Before != nil {
				return nil
			}
			return s.quotas.SetLimits(w.Next, w.Set.Manifests)
		}},
		{kinds(object.KindPod), s.workloads.AdmitRuntimeClass},
		{kinds(object.KindIngress), s.network.CheckIngress},
		{withPods, func(w *request.Write) error { return workloads.CheckSize(w.Next, w.Before) }},
		{kinds(object.KindEndpoints, object.KindEndpointSlice), func(w *request.Write) error { return s.network.CheckManualEndpoints(w.Next, w.Before) }},
	}
}

// validations returns the steps that enforce the rules that depend on the writer or on other objects.
func (s *Store) validations() []step {
	return []step{
		{anyKind, func(w *request.Write) error {
			if w.Before != nil {
				return nil
			}
			return lookup.CheckNamespace(s.state(), w.Key.Namespace, w.Set.Given)
		}},
		{anyKind, func(w *request.Write) error { return s.checkFormat(w.Next) }},
		{kinds(object.KindService, object.KindAddressPool, object.KindEndpoints, object.KindEndpointSlice), s.network.CheckRanges},
		{anyKind, s.access.CheckWriter},
		{kinds(object.KindAddressPool), s.access.CheckProvider},
		{kinds(object.KindNamespace), s.security.AdmitNamespace},
		{kinds(object.KindEvent), s.access.CheckEventSubject},
		{anyKind, policy(s.owners.CheckOwnersExist)},
		{kinds(object.KindCustomResourceDefinition), s.extensions.EstablishDefinition},
		{kinds(object.KindMutatingWebhookConfiguration, object.KindValidatingWebhookConfiguration), s.hooks.CheckMatchConditions},
		{kinds(admissionpolicy.KindPolicy, admissionpolicy.KindBinding), s.access.AdmitPolicy},
		{kinds(object.KindAPIService), s.extensions.CheckAPIGroup},
		{func(k *object.Kind) bool { return object.IsCustom(k.Name) }, policy(s.extensions.CheckCustomVersion)},
		{projects.ConcernsCopies, unlessFinalizing(s.projects.CheckCopy)},
		{kinds(object.KindProjectPlacement), s.projects.AdmitPlacement},
		{kinds(object.KindProjectNetwork, object.KindDockerNetwork), policy(s.projects.CheckSubnets)},
		{kinds(object.KindProjectNetwork), policy(s.projects.CheckFixedAddresses)},
		{withPods, policy(unlessFinalizing(s.projects.CheckStaysIsolated))},
		{kinds(object.KindPersistentVolumeClaim), policy(s.projects.CheckPlacedClaim)},
		{withPods, unlessFinalizing(s.projects.CheckPlacedMounts)},
		{withPods, unlessFinalizing(s.security.CheckPodSecurity)},
		{kinds(object.KindPod), s.claims.CheckHeldClaims},
		{kinds(object.KindPod), s.projects.CheckClosure},
		{withPods, policy(s.workloads.CheckNamedNode)},
		{kinds(object.KindPod), s.quotas.CheckResize},
		{withPods, policy(func(w *request.Write) error { return s.network.CheckRouterHostPorts(w.Next, w.Before, w.Set.Given) })},
		{kinds(object.KindPod, object.KindPersistentVolumeClaim), policy(func(w *request.Write) error { return s.quotas.CheckLimits(w.Next, w.Before, w.Set.Given) })},
		{kinds(object.KindConfigMap, object.KindSecret), func(w *request.Write) error { return s.removal.CheckNotRevisionCopy(w.Before) }},
		{kinds(object.KindPersistentVolumeClaim), func(w *request.Write) error { return s.claims.CheckGrowth(w.Next, w.Before) }},
		{kinds(object.KindPersistentVolumeClaim), s.claims.CheckSoleUser},
		{kinds(object.KindPersistentVolumeClaim, object.KindStatefulSet), policy(s.claims.CheckMirrored)},
	}
}

// assignments returns the steps that fill in the values that only the cluster may choose.
func (s *Store) assignments() []step {
	return []step{
		{kinds(object.KindNamespace), func(w *request.Write) error { markUsed(w.Next); return nil }},
		{kinds(object.KindPod, object.KindNode, object.KindPersistentVolume), func(w *request.Write) error { return claims.KeepVolumeAnnotations(w.Next, w.Before) }},
		{kinds(object.KindEndpoints, object.KindEndpointSlice), func(w *request.Write) error { return s.network.NotePodAddresses(w.Next) }},
		{kinds(object.KindPod), s.workloads.ApplyPodAccount},
		{kinds(object.KindSecret), s.secrets.Seal},
		{kinds(object.KindService), func(w *request.Write) error { return s.addresses.Allocate(w.Next.(*corev1.Service)) }},
		{kinds(object.KindRouter), policy(func(w *request.Write) error { return s.addresses.ReserveRouterAddress(w.Next.(*ingress.Router)) })},
		{writable, func(w *request.Write) error {
			if w.Tracked {
				if scale := w.Kind.Scale; scale != nil && w.Old != nil && !reflect.DeepEqual(scale(w.Old), scale(w.Next)) {
					ownership.RecordScaleTime(w.Stored, s.cfg.Now())
				}
				return nil
			}
			return s.trackFields(w)
		}},
	}
}

// runSteps runs all steps and returns the operation that stores the object.
func (s *Store) runSteps(w *request.Write) (*logv1.Op, error) {
	w.Kind = object.KindOf(w.Next)
	w.Stored = w.Next
	phases := s.phases
	if w.By.Exempt(request.RuleMutations) {
		phases[0] = nil
	}
	if w.Saved != nil {
		if err := s.restores.Reclaim(w); err != nil {
			return nil, err
		}
	}
	for _, steps := range phases {
		for _, step := range steps {
			if !step.applies(w.Kind) {
				continue
			}
			if err := step.run(w); err != nil {
				return nil, err
			}
		}
	}
	expect := lookup.VersionOf(w.Before)
	if set, ok := w.Stored.(*appsv1.StatefulSet); w.Before != nil && object.Finalized(w.Stored) && !(ok && apps.DeletesClaims(set)) {
		// The garbage collector removes a StatefulSet together with its claims.
		return object.Delete(w.Before.Key, expect), nil //nolint:forbidigo // no finalizer is left
	}
	op, err := object.Put(w.Stored, expect)
	if err != nil {
		return nil, err
	}
	if err := checkRowSize(w, op); err != nil {
		return nil, err
	}
	return op, s.checkCapacity(w, op)
}

func redirectRestart(w *request.Write) error {
	if w.Old != nil {
		object.RedirectRestart(w.Old, w.Next)
	}
	return nil
}

// checkFormat rejects an object of a kind that some node in the cluster does not know.
func (s *Store) checkFormat(obj object.Object) error {
	k := object.KindOf(obj)
	if s.cfg.Format == nil || k.Since <= s.cfg.Format() {
		return nil
	}
	return reject.Errorf(Refused,
		"upgrade all nodes, wait a few seconds after the last node is ready, and try again (run \"skein get "+
			"nodes -o wide\" to see their versions)",
		"the kind %s in %s requires stored format %d, but the cluster is at format %d because a node is "+
			"down or runs an older version; nothing was changed",
		k.Name, object.KeyOf(obj), k.Since, s.cfg.Format())
}

// trackFields records the writer in the managedFields of the object to store. Values that are not
// in w.Requested count as filled in by the cluster.
func (s *Store) trackFields(w *request.Write) (err error) {
	old := w.Old
	if w.Before != w.Unsealed { // Secret values are compared in their stored form
		if old, err = lookup.DecodeLive(w.Before); err != nil {
			return err
		}
	}
	return ownership.Record(w.Stored, old, w.Requested, w.By.Manager(w.Manifest != nil || w.Saved != nil, s.cfg.Now()))
}
