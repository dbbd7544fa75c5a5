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
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A step checks or completes a write to the kinds that it applies to.
type step struct {
	applies func(*object.Kind) bool
	run     func(*Store, *write) error
}

func anyKind(*object.Kind) bool    { return true }
func withPods(k *object.Kind) bool { return k.PodTemplate != nil }
func writable(k *object.Kind) bool { return k.Manifest || k.Fields != nil }

func kinds(names ...string) func(*object.Kind) bool {
	return func(k *object.Kind) bool { return slices.Contains(names, k.Name) }
}

// policy marks a step as one of rulePolicies.
func policy(run func(*Store, *write) error) func(*Store, *write) error {
	return func(s *Store, w *write) error {
		if w.by.exempt(rulePolicies) {
			return nil
		}
		return run(s, w)
	}
}

// unlessFinalizing skips a step for a change that leaves the spec of a terminating object as it is.
// Otherwise a rule that has become stricter could prevent the removal of a finalizer.
func unlessFinalizing(run func(*Store, *write) error) func(*Store, *write) error {
	return func(s *Store, w *write) error {
		if w.old != nil && w.old.GetDeletionTimestamp() != nil && w.old.GetGeneration() == w.next.GetGeneration() {
			return nil
		}
		return run(s, w)
	}
}

// mutations complete an object that a user has written, and reject it if it is unusable.
var mutations = []step{
	{withPods, (*Store).markKubernetesDefaults},
	{kinds(object.KindDeployment), (*Store).defaultLiveConfig},
	{withPods, redirectRestart},
	{withPods, (*Store).markRolloutSource},
	{kinds(object.KindPod), func(s *Store, w *write) error {
		if w.before != nil {
			return nil
		}
		return s.setLimits(w.next, w.batch.manifests)
	}},
	{kinds(object.KindPod), (*Store).admitRuntimeClass},
	{kinds(object.KindIngress), (*Store).checkIngress},
	{withPods, func(_ *Store, w *write) error { return checkSize(w.next, w.before) }},
	{kinds(object.KindEndpoints, object.KindEndpointSlice), func(s *Store, w *write) error { return s.checkManualEndpoints(w.next, w.before) }},
}

// validations enforce the rules that depend on the writer or on other objects.
var validations = []step{
	{anyKind, func(s *Store, w *write) error {
		if w.before != nil {
			return nil
		}
		return s.checkNamespace(w.Key.Namespace, w.batch.given)
	}},
	{anyKind, func(s *Store, w *write) error { return s.checkFormat(w.next) }},
	{kinds(object.KindService, object.KindAddressPool, object.KindEndpoints, object.KindEndpointSlice), (*Store).checkRanges},
	{anyKind, (*Store).checkWriter},
	{kinds(object.KindAddressPool), (*Store).checkProvider},
	{kinds(object.KindNamespace), (*Store).admitNamespace},
	{kinds(object.KindEvent), (*Store).checkEventSubject},
	{anyKind, policy((*Store).checkOwnersExist)},
	{kinds(object.KindCustomResourceDefinition), (*Store).establishDefinition},
	{kinds(object.KindMutatingWebhookConfiguration, object.KindValidatingWebhookConfiguration), (*Store).checkMatchConditions},
	{kinds(admissionpolicy.KindPolicy, admissionpolicy.KindBinding), (*Store).admitPolicy},
	{kinds(object.KindAPIService), (*Store).checkAPIGroup},
	{func(k *object.Kind) bool { return object.IsCustom(k.Name) }, policy((*Store).checkCustomVersion)},
	{concernsCopies, unlessFinalizing((*Store).checkCopy)},
	{kinds(object.KindProjectPlacement), (*Store).admitPlacement},
	{kinds(object.KindProjectNetwork, object.KindDockerNetwork), policy((*Store).checkSubnets)},
	{kinds(object.KindProjectNetwork), policy((*Store).checkFixedAddresses)},
	{kinds(object.KindPersistentVolumeClaim), policy((*Store).checkPlacedClaim)},
	{withPods, unlessFinalizing((*Store).checkPlacedMounts)},
	{withPods, unlessFinalizing((*Store).checkPodSecurity)},
	{kinds(object.KindPod), (*Store).checkHeldClaims},
	{kinds(object.KindPod), (*Store).checkClosure},
	{withPods, policy((*Store).checkNamedNode)},
	{kinds(object.KindPod), (*Store).checkResize},
	{withPods, policy(func(s *Store, w *write) error { return s.checkRouterHostPorts(w.next, w.before, w.batch.given) })},
	{kinds(object.KindPod, object.KindPersistentVolumeClaim), policy(func(s *Store, w *write) error { return s.checkLimits(w.next, w.before, w.batch.given) })},
	{kinds(object.KindConfigMap, object.KindSecret), func(s *Store, w *write) error { return s.CheckNotRevisionCopy(w.before) }},
	{kinds(object.KindPersistentVolumeClaim), func(s *Store, w *write) error { return s.checkGrowth(w.next, w.before) }},
	{kinds(object.KindPersistentVolumeClaim), (*Store).checkSoleUser},
	{kinds(object.KindPersistentVolumeClaim, object.KindStatefulSet), policy((*Store).checkMirrored)},
}

// assignments fill in the values that only the cluster may choose.
var assignments = []step{
	{kinds(object.KindNamespace), func(_ *Store, w *write) error { markUsed(w.next); return nil }},
	{kinds(object.KindPod, object.KindNode, object.KindPersistentVolume), func(_ *Store, w *write) error { return keepVolumeAnnotations(w.next, w.before) }},
	{kinds(object.KindEndpoints, object.KindEndpointSlice), func(s *Store, w *write) error { return s.notePodAddresses(w.next) }},
	{kinds(object.KindPod), (*Store).applyPodAccount},
	{kinds(object.KindSecret), (*Store).seal},
	{kinds(object.KindService), func(s *Store, w *write) error { return s.serviceIPs.allocate(w.next.(*corev1.Service)) }},
	{kinds(object.KindRouter), policy(func(s *Store, w *write) error { return s.serviceIPs.reserveRouterAddress(w.next.(*ingress.Router)) })},
	{writable, func(s *Store, w *write) error {
		if w.tracked {
			if scale := w.kind.Scale; scale != nil && w.old != nil && !reflect.DeepEqual(scale(w.old), scale(w.next)) {
				ownership.RecordScaleTime(w.stored, s.cfg.Now())
			}
			return nil
		}
		return s.trackFields(w)
	}},
}

// runSteps runs all steps and returns the operation that stores the object.
func (s *Store) runSteps(w *write) (*logv1.Op, error) {
	w.kind = object.KindOf(w.next)
	w.stored = w.next
	phases := [][]step{mutations, validations, assignments}
	if w.by.exempt(ruleMutations) {
		phases[0] = nil
	}
	if w.saved != nil {
		if err := s.reclaim(w); err != nil {
			return nil, err
		}
	}
	for _, steps := range phases {
		for _, step := range steps {
			if !step.applies(w.kind) {
				continue
			}
			if err := step.run(s, w); err != nil {
				return nil, err
			}
		}
	}
	expect := versionOf(w.before)
	if set, ok := w.stored.(*appsv1.StatefulSet); w.before != nil && object.Finalized(w.stored) && !(ok && apps.DeletesClaims(set)) {
		// The garbage collector removes a StatefulSet together with its claims.
		return object.Delete(w.before.Key, expect), nil //nolint:forbidigo // no finalizer is left
	}
	op, err := object.Put(w.stored, expect)
	if err != nil {
		return nil, err
	}
	if err := checkRowSize(w, op); err != nil {
		return nil, err
	}
	return op, s.checkCapacity(w, op)
}

func redirectRestart(_ *Store, w *write) error {
	if w.old != nil {
		object.RedirectRestart(w.old, w.next)
	}
	return nil
}
