package manifest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionregistration"
	"github.com/skein-dev/skein/agent/object/apiregistration"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
)

// Results of applying or patching an object.
const (
	Created    = "created"
	Configured = "configured"
	Unchanged  = "unchanged"
)

// applied lists the keys that the last manifest set. The next manifest uses the list to remove the
// keys that it omits, without touching keys set by other managers. The list is stored in
// AnnotationApplied.
type applied struct {
	Labels              []string `json:"labels,omitempty"`
	Annotations         []string `json:"annotations,omitempty"`
	TemplateLabels      []string `json:"templateLabels,omitempty"`
	TemplateAnnotations []string `json:"templateAnnotations,omitempty"`
	Finalizers          []string `json:"finalizers,omitempty"`
	Owners              []string `json:"owners,omitempty"`       // UIDs
	Alone               bool     `json:"alone,omitempty"`        // see [Manifest.Alone]
	IngressClass        bool     `json:"ingressClass,omitempty"` // the manifest set spec.ingressClassName
}

func appliedOf(obj object.Object) applied {
	var out applied
	_ = json.Unmarshal([]byte(obj.GetAnnotations()[object.AnnotationApplied]), &out) // if missing or invalid, no keys are removed
	return out
}

// record stores the keys that m sets in next's AnnotationApplied. finalizers and owners are the keys
// of the list items that m has added.
func (m *Manifest) record(next object.Object, finalizers, owners []string) error {
	a := applied{Labels: sortedKeys(m.Object.GetLabels()), Annotations: sortedKeys(m.Object.GetAnnotations()), Alone: m.Alone}
	a.Finalizers = finalizers
	a.Owners = owners
	a.IngressClass = m.specifies("spec.ingressClassName")
	if t, hasTemplate := object.PodTemplateOf(m.Object); hasTemplate && t.Path != "" {
		a.TemplateLabels = sortedKeys(t.Meta.Labels)
		a.TemplateAnnotations = sortedKeys(t.Meta.Annotations)
	}
	body, err := json.Marshal(a)
	if err != nil {
		return fmt.Errorf("record applied keys: %w", err)
	}
	annotations := maps.Clone(next.GetAnnotations())
	delete(annotations, object.AnnotationApplied)
	if string(body) != "{}" {
		if annotations == nil {
			annotations = make(map[string]string)
		}
		annotations[object.AnnotationApplied] = string(body)
	}
	next.SetAnnotations(annotations)
	return nil
}

func sortedKeys(m map[string]string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m)), object.IsClusterAnnotation)
}

// clone returns a deep copy of obj.
func clone(obj object.Object) object.Object {
	return obj.(interface{ DeepCopyObject() runtime.Object }).DeepCopyObject().(object.Object)
}

// copyObject returns a copy of m's object without cluster annotations.
func (m *Manifest) copyObject() object.Object {
	obj := clone(m.Object)
	annotations := maps.Clone(obj.GetAnnotations())
	maps.DeleteFunc(annotations, func(k, _ string) bool { return object.IsClusterAnnotation(k) })
	obj.SetAnnotations(annotations)
	return obj
}

// Create returns the object to create if it does not exist. It does not modify m and may be called
// repeatedly.
func (m *Manifest) Create(uid string, now time.Time) (object.Object, error) {
	if err := m.CheckPreconditions(nil); err != nil {
		return nil, err
	}
	next := m.copyObject()
	KeepSystemFields(next, NewSystemFields(uid, now))
	if pod, ok := next.(*corev1.Pod); ok {
		pod.Status = corev1.PodStatus{Phase: corev1.PodPending}
	}
	if m.Kind.Inherit != nil {
		m.Kind.Inherit(next)
	}
	if err := m.mergeLists(next, &metav1.ObjectMeta{}, applied{}); err != nil {
		return nil, err
	}
	return next, ownership.Declare(next, m.declares)
}

// Update applies m to the object in row. It returns the result and either Configured or Unchanged.
// The manifest replaces the live object, with one exception: if the manifest omits spec.replicas,
// spec.paused, or a label, annotation, finalizer or owner set by another manager, the live value is
// kept. Update does not modify m and may be called repeatedly.
func (m *Manifest) Update(row *state.Row) (object.Object, string, error) {
	old, err := object.DecodeAny(row)
	if err != nil {
		return nil, "", err
	}
	if object.KeyOf(old) != m.Key() {
		return nil, "", fmt.Errorf("cannot update %s with a manifest for %s", object.KeyOf(old), m.Key())
	}
	if err := m.CheckPreconditions(old); err != nil {
		return nil, "", err
	}
	object.Default(old) // a newly introduced default is not a change
	next := m.copyObject()
	before := appliedOf(old)
	inheritMeta(next, old)
	next.SetLabels(threeWay(old.GetLabels(), before.Labels, next.GetLabels()))
	next.SetAnnotations(threeWay(old.GetAnnotations(), before.Annotations, next.GetAnnotations()))
	if err := m.mergeLists(next, old, before); err != nil {
		return nil, "", err
	}
	object.KeepStatus(next, old)
	m.keepUnspecified(next, old, before)
	keepEquivalentTemplate(next, old)
	endUndo(next, old)
	var p schema.Problems
	object.ValidateUpdate(next, old, &p)
	object.Validate(next, &p)
	if len(p.List) > 0 {
		return nil, "", m.fail(p.List)
	}
	action, err := finishUpdate(next, old)
	if action == Configured {
		err = ownership.Declare(next, m.declares)
	}
	return next, action, err
}

// mergeLists sets the finalizers and owner references of next by merging those of m and old. It
// then records what m has set.
func (m *Manifest) mergeLists(next object.Object, old metav1.Object, before applied) error {
	finalizers, addedFinalizers := mergeItems(old.GetFinalizers(), before.Finalizers, m.Object.GetFinalizers(), func(name string) string { return name })
	owners, addedOwners := mergeItems(old.GetOwnerReferences(), before.Owners, m.Object.GetOwnerReferences(), func(o metav1.OwnerReference) string { return string(o.UID) })
	next.SetFinalizers(finalizers)
	next.SetOwnerReferences(owners)
	return m.record(next, addedFinalizers, addedOwners)
}

// mergeItems is like threeWay for a list. It also returns the keys that the next manifest may
// remove. They exclude items that another writer added, which an exported manifest merely repeats.
func mergeItems[T any](live []T, last []string, desired []T, key func(T) string) (merged []T, added []string) {
	pending := make(map[string]T, len(desired))
	removable := make(map[string]bool, len(last))
	for _, item := range desired {
		pending[key(item)] = item
	}
	for _, k := range last {
		removable[k] = true
	}
	for _, item := range live {
		k := key(item)
		if replacement, ok := pending[k]; ok {
			merged = append(merged, replacement)
			delete(pending, k)
			if removable[k] {
				added = append(added, k)
			}
		} else if !removable[k] {
			merged = append(merged, item)
		}
	}
	for _, item := range desired {
		if _, ok := pending[key(item)]; ok {
			merged = append(merged, item)
			added = append(added, key(item))
		}
	}
	return merged, added
}

// CheckPreconditions checks that m may be applied to old, which is nil if the object does not exist.
func (m *Manifest) CheckPreconditions(old object.Object) error {
	switch {
	case old == nil && m.expect != 0:
		return &state.ConflictError{Key: m.Key(), Want: m.expect}
	case old == nil:
	case m.uid != "" && m.uid != string(old.GetUID()):
		return m.fail([]schema.Problem{{Path: "metadata.uid", Msg: "the object was deleted and recreated with a different UID", Hint: "remove uid and resourceVersion"}})
	case m.expect != 0 && m.expect != object.Version(old):
		return &state.ConflictError{Key: m.Key(), Have: object.Version(old), Want: m.expect}
	case old.GetDeletionTimestamp() != nil && !canUndelete(old):
		return m.fail([]schema.Problem{{Msg: "is being deleted", Hint: "try again after the deletion completes"}})
	}
	return nil
}

// canUndelete reports whether applying obj again cancels its deletion. This is true only for
// claims, because a deleted claim keeps its data for as long as a Pod uses it.
func canUndelete(obj object.Object) bool {
	_, isClaim := obj.(*corev1.PersistentVolumeClaim)
	return isClaim
}

// KeepReplicas makes Update keep the live replica count, regardless of the manifest. It reports
// whether the manifest specifies a replica count.
func (m *Manifest) KeepReplicas() bool {
	m.keepReplicas = true
	return m.specifies("spec.replicas")
}

// keepUnspecified copies from old to next the fields that m omits and that were set by another
// manager or by the cluster.
func (m *Manifest) keepUnspecified(next, old object.Object, before applied) {
	if k := m.Kind; k.Scale != nil && (m.keepReplicas || !m.specifies("spec.replicas")) {
		*k.Scale(next) = *k.Scale(old)
	}
	if k := m.Kind; k.Suspend != nil && m.defersToUpdate(old, "suspend") {
		*k.Suspend(next) = *k.Suspend(old)
	}
	if t, hasTemplate := object.PodTemplateOf(next); hasTemplate && t.Path != "" {
		oldTemplate, _ := object.PodTemplateOf(old)
		t.Meta.Labels = threeWay(oldTemplate.Meta.Labels, before.TemplateLabels, t.Meta.Labels)
		t.Meta.Annotations = threeWay(oldTemplate.Meta.Annotations, before.TemplateAnnotations, t.Meta.Annotations)
	}
	admissionregistration.KeepCABundles(next, old)
	switch n := next.(type) {
	case *corev1.Pod:
		quota.KeepLimits(n, old.(*corev1.Pod))
		podspec.KeepRuntimeClass(&n.Spec, &old.(*corev1.Pod).Spec)
		n.Spec.EphemeralContainers = old.(*corev1.Pod).Spec.EphemeralContainers
	case *apiregistration.APIService:
		apiregistration.KeepCABundle(n, old.(*apiregistration.APIService))
	case *corev1.Service:
		networking.KeepService(n, old.(*corev1.Service))
	case *networkingv1.Ingress: // old may have been assigned the default class
		if ingress.ClassName(n) == "" && !before.IngressClass && !m.specifies("spec.ingressClassName") {
			n.Spec.IngressClassName = old.(*networkingv1.Ingress).Spec.IngressClassName
		}
	case *appsv1.Deployment:
		if !m.specifies("spec.paused") {
			n.Spec.Paused = old.(*appsv1.Deployment).Spec.Paused
		}
	}
}

// defersToUpdate reports whether m omits a spec field that another manager has set. Such a field
// keeps its value, as with "kubectl apply".
func (m *Manifest) defersToUpdate(old object.Object, field string) bool {
	return !m.specifies("spec."+field) && ownership.SetByOther(old, "spec", field)
}

// threeWay returns the live map without the keys of the last manifest, plus the desired entries.
func threeWay(live map[string]string, last []string, desired map[string]string) map[string]string {
	out := make(map[string]string, len(live)+len(desired))
	maps.Copy(out, live)
	for _, k := range last {
		delete(out, k)
	}
	maps.Copy(out, desired)
	if len(out) == 0 {
		return nil
	}
	return out
}

// inheritMeta gives next the metadata of old that a manifest does not replace.
func inheritMeta(next, old object.Object) {
	KeepSystemFields(next, old)
	if canUndelete(old) {
		next.SetDeletionTimestamp(nil)
	}
	next.SetGenerateName(cmp.Or(next.GetGenerateName(), old.GetGenerateName()))
	next.SetOwnerReferences(old.GetOwnerReferences())
	next.SetFinalizers(old.GetFinalizers())
	next.SetManagedFields(old.GetManagedFields())
}

// finishUpdate increments the generation if the spec changed. It returns Configured if anything
// changed, and Unchanged otherwise.
func finishUpdate(next, old object.Object) (string, error) {
	oldSpec, err := object.SpecOf(old)
	if err != nil {
		return "", err
	}
	newSpec, err := object.SpecOf(next)
	if err != nil {
		return "", err
	}
	if !bytes.Equal(oldSpec, newSpec) {
		next.SetGeneration(old.GetGeneration() + 1)
		return Configured, nil
	}
	a, err := object.EncodePlaintext(old)
	if err != nil {
		return "", err
	}
	b, err := object.EncodePlaintext(next)
	if err != nil {
		return "", err
	}
	if bytes.Equal(a.GetBody(), b.GetBody()) {
		return Unchanged, nil
	}
	return Configured, nil
}

// Prunable reports whether obj was created by a manifest and matches a selector. The selector must
// match both the full set of obj's labels and the subset that the manifest set. Objects created by
// a command or owned by another object are never prunable.
func Prunable(obj object.Object, matches func(labels map[string]string) bool) bool {
	a := appliedOf(obj)
	if _, custom := obj.(*object.Custom); custom { // it has no such annotation, which operators would copy to other objects
		a = applied{Labels: ownership.DeclaredLabels(obj)}
	}
	given := maps.Clone(obj.GetLabels())
	maps.DeleteFunc(given, func(key, _ string) bool { return !slices.Contains(a.Labels, key) })
	return !a.Alone && len(given) > 0 && len(obj.GetOwnerReferences()) == 0 && obj.GetDeletionTimestamp() == nil &&
		matches(given) && matches(obj.GetLabels())
}

// Preview returns obj as an unsaved row, with Secret values unencrypted. The row is for display and
// must never be written to the Raft log.
func Preview(obj object.Object) (*state.Row, error) {
	enc, err := object.EncodePlaintext(obj)
	if err != nil {
		return nil, err
	}
	row := state.RowOf(enc)
	row.Version = object.Version(obj)
	return row, nil
}
