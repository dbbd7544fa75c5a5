package store

import (
	"reflect"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A write is the change of one object on its way through the steps. Apply, Update, Write and
// Restore differ in how they compute next, and share everything after that.
type write struct {
	by     Writer
	before *state.Row    // nil for a new object
	old    object.Object // the object in before; may be nil for steps other than mutations
	next   object.Object // Secret values unencrypted; steps modify it in place

	// requested is next as it was before defaults were applied, or nil.
	requested object.Object
	// set holds the manifests that are applied together with next. It is nil for changes that do
	// not come from a manifest.
	set      []manifest.Manifest
	manifest *manifest.Manifest // the source of next, or nil
	batch    *applySet          // nil for steps other than mutations
	tracked  bool               // the caller has already updated managedFields

	kind   *object.Kind
	stored object.Object // the form of next that enters the log
}

// A step checks or completes a write to the kinds that it applies to.
type step struct {
	applies func(*object.Kind) bool
	run     func(*Store, *write) error
}

func anyKind(*object.Kind) bool        { return true }
func withPods(k *object.Kind) bool     { return k.PodTemplate != nil }
func fromManifest(k *object.Kind) bool { return k.Manifest }

func kinds(names ...string) func(*object.Kind) bool {
	return func(k *object.Kind) bool { return slices.Contains(names, k.Name) }
}

// unlessRestoring skips a step during a restore, where an object may predate the rule.
func unlessRestoring(run func(*Store, *write) error) func(*Store, *write) error {
	return func(s *Store, w *write) error {
		if w.by.restoring {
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

// mutations complete an object that a user has written, and reject it if it is unusable. A restore
// skips them.
var mutations = []step{
	{withPods, (*Store).markKubernetesDefaults},
	{withPods, (*Store).markOperated},
	{withPods, (*Store).markRolloutSource},
	{kinds(object.KindPod), func(s *Store, w *write) error {
		if w.before != nil {
			return nil
		}
		return s.setLimits(w.next, w.batch.manifests)
	}},
	{kinds(object.KindIngress), (*Store).checkIngress},
	{withPods, func(_ *Store, w *write) error { return checkSize(w.next, w.before) }},
	{kinds(object.KindEndpoints, object.KindEndpointSlice), func(s *Store, w *write) error { return s.checkManualEndpoints(w.next, w.before) }},
}

// validations enforce the rules that depend on the writer or on other objects.
var validations = []step{
	{anyKind, func(s *Store, w *write) error { return s.checkFormat(w.next) }},
	{anyKind, (*Store).checkOwnerFormat},
	{kinds(object.KindService, object.KindAddressPool, object.KindEndpoints, object.KindEndpointSlice), (*Store).checkRanges},
	{anyKind, (*Store).checkWriter},
	{kinds(object.KindNamespace), (*Store).admitNamespace},
	{kinds(object.KindEvent), (*Store).checkEventSubject},
	{anyKind, unlessRestoring((*Store).checkOwnersExist)},
	{kinds(object.KindCustomResourceDefinition), (*Store).admitDefinition},
	{kinds(object.KindMutatingWebhookConfiguration, object.KindValidatingWebhookConfiguration), (*Store).checkMatchConditions},
	{func(k *object.Kind) bool { return object.IsCustom(k.Name) }, unlessRestoring((*Store).checkCustomVersion)},
	{withPods, unlessFinalizing((*Store).checkPodSecurity)},
	{withPods, unlessRestoring(func(s *Store, w *write) error { return s.checkRouterHostPorts(w.next, w.before, w.set) })},
	{kinds(object.KindPod, object.KindPersistentVolumeClaim), unlessRestoring(func(s *Store, w *write) error { return s.checkLimits(w.next, w.before, w.set) })},
	{kinds(object.KindConfigMap, object.KindSecret), func(s *Store, w *write) error { return s.CheckNotRevisionCopy(w.before) }},
	{kinds(object.KindPersistentVolumeClaim), func(s *Store, w *write) error { return s.checkGrowth(w.next, w.before) }},
}

// assignments fill in the values that only the cluster may choose.
var assignments = []step{
	{kinds(object.KindNamespace), func(_ *Store, w *write) error { markUsed(w.next); return nil }},
	{kinds(object.KindPod, object.KindNode, object.KindPersistentVolume), func(_ *Store, w *write) error { return keepVolumeAnnotations(w.next, w.before) }},
	{kinds(object.KindEndpoints, object.KindEndpointSlice), func(s *Store, w *write) error { return s.notePodAddresses(w.next) }},
	{kinds(object.KindPod), (*Store).applyPodAccount},
	{kinds(object.KindSecret), (*Store).seal},
	{kinds(object.KindService), func(s *Store, w *write) error { return s.serviceIPs.allocate(w.next.(*corev1.Service)) }},
	{kinds(object.KindRouter), unlessRestoring(func(s *Store, w *write) error { return s.serviceIPs.reserveRouterAddress(w.next.(*ingress.Router)) })},
	{fromManifest, func(s *Store, w *write) error {
		if w.tracked {
			if scale := w.kind.Scale; scale != nil && w.old != nil && !reflect.DeepEqual(scale(w.old), scale(w.next)) {
				ownership.RecordScaleTime(w.stored, s.cfg.Now())
			}
			return nil
		}
		return s.trackFields(w.by, w.stored, w.requested, w.before, w.set != nil)
	}},
}

// planWrite runs all steps and returns the operation that stores the object.
func (s *Store) planWrite(w *write) (*logv1.Op, error) {
	return s.runSteps(w, mutations, validations, assignments)
}

// admit is like planWrite for an object that needs no mutations. See [write] for the parameters.
func (s *Store) admit(by Writer, obj, requested object.Object, before *state.Row, set []manifest.Manifest) (*logv1.Op, error) {
	return s.runSteps(&write{by: by, before: before, next: obj, requested: requested, set: set}, validations, assignments)
}

// planSingle is like planWrite for a write that is not part of a set of manifests. It adds the
// warnings to out.
func (s *Store) planSingle(w *write, out *Result) (*logv1.Op, error) {
	w.batch = &applySet{
		by: w.by, edited: w.old, changedConfig: map[state.Key]bool{out.Key: !object.SameContent(w.old, w.next)},
		out: &Applied{Objects: []object.Object{w.next}, Results: []Result{*out}},
	}
	op, err := s.planWrite(w)
	if err != nil {
		return nil, err
	}
	out.Gone = op.GetDelete()
	out.Settles = out.Settles && w.next.GetDeletionTimestamp() == nil // a deleted object never becomes ready
	err = s.warn(w.batch)
	out.Warnings = w.batch.out.Results[0].Warnings
	return op, err
}

func (s *Store) runSteps(w *write, phases ...[]step) (*logv1.Op, error) {
	w.kind, w.stored = object.KindOf(w.next), w.next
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
	expect := uint64(0)
	if w.before != nil {
		expect = w.before.Version
	}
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
