package manifest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
)

// What became of an object that was applied or patched.
const (
	Created    = "created"
	Configured = "configured"
	Unchanged  = "unchanged"
)

// applied says which keys the last manifest named, so that the next one takes
// back those that it no longer names and leaves alone what others have set. It
// is kept in AnnotationApplied.
type applied struct {
	Labels              []string `json:"labels,omitempty"`
	Annotations         []string `json:"annotations,omitempty"`
	TemplateLabels      []string `json:"templateLabels,omitempty"`
	TemplateAnnotations []string `json:"templateAnnotations,omitempty"`
	Alone               bool     `json:"alone,omitempty"` // see [Manifest.Alone]
}

func appliedOf(obj object.Object) applied {
	var out applied
	_ = json.Unmarshal([]byte(obj.GetAnnotations()[object.AnnotationApplied]), &out) // none, or not ours: nothing is taken back
	return out
}

// record writes down what m names, as the last manifest of next.
func (m *Manifest) record(next object.Object) error {
	a := applied{Labels: sortedKeys(m.Object.GetLabels()), Annotations: sortedKeys(m.Object.GetAnnotations()), Alone: m.Alone}
	if t, makes := object.PodTemplateOf(m.Object); makes && t.Path != "" {
		a.TemplateLabels = sortedKeys(t.Meta.Labels)
		a.TemplateAnnotations = sortedKeys(t.Meta.Annotations)
	}
	body, err := json.Marshal(a)
	if err != nil {
		return fmt.Errorf("record what was applied: %w", err)
	}
	notes := maps.Clone(next.GetAnnotations())
	delete(notes, object.AnnotationApplied)
	if string(body) != "{}" {
		if notes == nil {
			notes = make(map[string]string)
		}
		notes[object.AnnotationApplied] = string(body)
	}
	next.SetAnnotations(notes)
	return nil
}

func sortedKeys(m map[string]string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m)), object.IsClusterAnnotation)
}

// clone returns a copy of an object that shares nothing with it.
func clone(obj object.Object) object.Object {
	return obj.(interface{ DeepCopyObject() runtime.Object }).DeepCopyObject().(object.Object)
}

// copyOf returns a copy of m's object, without the cluster's annotations.
func (m *Manifest) copyOf() object.Object {
	obj := clone(m.Object)
	notes := maps.Clone(obj.GetAnnotations())
	maps.DeleteFunc(notes, func(k, _ string) bool { return object.IsClusterAnnotation(k) })
	obj.SetAnnotations(notes)
	return obj
}

// Create returns the object that a manifest makes where there is none yet. It
// may be called again, and m stays as it is.
func (m *Manifest) Create(uid string, now time.Time) (object.Object, error) {
	if m.gives("metadata.ownerReferences") {
		return nil, m.fail([]schema.Problem{{Path: "metadata.ownerReferences", Msg: "are set by the cluster", Hint: "remove them"}})
	}
	if m.expect != 0 {
		return nil, &state.ConflictError{Key: m.Key(), Want: m.expect}
	}
	next := m.copyOf()
	next.SetUID(types.UID(uid))
	next.SetGeneration(1)
	next.SetCreationTimestamp(metav1.Time{Time: now.UTC().Truncate(time.Second)})
	if pod, ok := next.(*corev1.Pod); ok {
		pod.Status = corev1.PodStatus{Phase: corev1.PodPending}
	}
	if m.Kind.Inherit != nil {
		m.Kind.Inherit(next)
	}
	return next, m.record(next)
}

// Update returns what the object in a row becomes by a manifest, and whether
// that is Configured or Unchanged. What the manifest gives replaces what is
// there; replicas, pause, labels and annotations that it does not name stay as
// others have set them. It may be called again, and m stays as it is.
func (m *Manifest) Update(row *state.Row) (object.Object, string, error) {
	old, err := object.DecodeAny(row)
	if err != nil {
		return nil, "", err
	}
	if err := m.meets(old); err != nil {
		return nil, "", err
	}
	object.Default(old) // a default that came later is no change
	next := m.copyOf()
	before := appliedOf(old)
	keepMeta(next, old)
	next.SetLabels(threeWay(old.GetLabels(), before.Labels, next.GetLabels()))
	next.SetAnnotations(threeWay(old.GetAnnotations(), before.Annotations, next.GetAnnotations()))
	if err := m.record(next); err != nil {
		return nil, "", err
	}
	object.KeepStatus(next, old)
	m.keepUngiven(next, old, before)
	var p schema.Problems
	object.ValidateUpdate(next, old, &p)
	object.Validate(next, &p)
	if len(p.List) > 0 {
		return nil, "", m.fail(p.List)
	}
	action, err := settle(next, old)
	return next, action, err
}

// meets checks that old is the object which the manifest means.
func (m *Manifest) meets(old object.Object) error {
	switch {
	case object.KeyOf(old) != m.Key():
		return fmt.Errorf("%s updated by a manifest of %s", object.KeyOf(old), m.Key())
	case m.uid != "" && m.uid != string(old.GetUID()):
		return m.fail([]schema.Problem{{Path: "metadata.uid", Msg: "the object of this name is another one by now", Hint: "remove uid and resourceVersion"}})
	case m.expect != 0 && m.expect != object.Version(old):
		return &state.ConflictError{Key: m.Key(), Have: object.Version(old), Want: m.expect}
	case old.GetDeletionTimestamp() != nil && !stays(old):
		return m.fail([]schema.Problem{{Msg: "is being deleted", Hint: "try again once it is gone"}})
	}
	return nil
}

// stays tells whether an object that is being deleted is no more so once it is applied again: a
// claim that a Pod uses still has its data.
func stays(obj object.Object) bool {
	_, is := obj.(*corev1.PersistentVolumeClaim)
	return is
}

// KeepReplicas has the object keep the replicas that it has, whatever the manifest says. It
// answers whether that says anything.
func (m *Manifest) KeepReplicas() bool {
	m.keepReplicas = true
	return m.gives("spec.replicas")
}

// keepUngiven takes over what others have set, or the cluster chose, and m leaves out.
func (m *Manifest) keepUngiven(next, old object.Object, before applied) {
	if k := m.Kind; k.Scale != nil && (m.keepReplicas || !m.gives("spec.replicas")) {
		*k.Scale(next) = *k.Scale(old)
	}
	if k := m.Kind; k.Suspend != nil && m.leaves(old, "suspend") {
		*k.Suspend(next) = *k.Suspend(old)
	}
	if t, makes := object.PodTemplateOf(next); makes && t.Path != "" {
		was, _ := object.PodTemplateOf(old)
		t.Meta.Labels = threeWay(was.Meta.Labels, before.TemplateLabels, t.Meta.Labels)
		t.Meta.Annotations = threeWay(was.Meta.Annotations, before.TemplateAnnotations, t.Meta.Annotations)
	}
	switch n := next.(type) {
	case *corev1.Pod:
		quota.KeepLimits(n, old.(*corev1.Pod))
	case *corev1.Service:
		networking.KeepService(n, old.(*corev1.Service))
	case *appsv1.Deployment:
		if !m.gives("spec.paused") {
			n.Spec.Paused = old.(*appsv1.Deployment).Spec.Paused
		}
	}
}

// leaves tells whether m says nothing of a field that somebody has set beside the manifests: it stays, as
// with "kubectl apply".
func (m *Manifest) leaves(old object.Object, field string) bool {
	_, beside := setByUpdate(managersOf(old))["f:spec"+pathSeparator+"f:"+field]
	return beside && !m.gives("spec."+field)
}

// threeWay is what is there, less what the last manifest named, plus what this
// one names.
func threeWay(have map[string]string, last []string, want map[string]string) map[string]string {
	out := make(map[string]string, len(have)+len(want))
	maps.Copy(out, have)
	for _, k := range last {
		delete(out, k)
	}
	maps.Copy(out, want)
	if len(out) == 0 {
		return nil
	}
	return out
}

// keepMeta takes over what no person writes.
func keepMeta(next, old object.Object) {
	next.SetUID(old.GetUID())
	next.SetResourceVersion(old.GetResourceVersion())
	next.SetGeneration(old.GetGeneration())
	next.SetCreationTimestamp(old.GetCreationTimestamp())
	if !stays(old) {
		next.SetDeletionTimestamp(old.GetDeletionTimestamp())
	}
	next.SetDeletionGracePeriodSeconds(old.GetDeletionGracePeriodSeconds())
	next.SetOwnerReferences(old.GetOwnerReferences())
	next.SetFinalizers(old.GetFinalizers())
	next.SetManagedFields(old.GetManagedFields())
}

// settle counts the generation on when the spec has changed, and tells whether
// anything has.
func settle(next, old object.Object) (string, error) {
	was, err := object.SpecOf(old)
	if err != nil {
		return "", err
	}
	is, err := object.SpecOf(next)
	if err != nil {
		return "", err
	}
	if !bytes.Equal(was, is) {
		next.SetGeneration(old.GetGeneration() + 1)
		return Configured, nil
	}
	a, err := object.EncodeClear(old)
	if err != nil {
		return "", err
	}
	b, err := object.EncodeClear(next)
	if err != nil {
		return "", err
	}
	if bytes.Equal(a.GetBody(), b.GetBody()) {
		return Unchanged, nil
	}
	return Configured, nil
}

// Prunable reports whether an object was made by a manifest of a set which a
// selector finds: by all its labels, and by those that the manifest gave it. What
// a verb made by itself is not, nor what belongs to another object.
func Prunable(obj object.Object, matches func(labels map[string]string) bool) bool {
	a := appliedOf(obj)
	given := maps.Clone(obj.GetLabels())
	maps.DeleteFunc(given, func(key, _ string) bool { return !slices.Contains(a.Labels, key) })
	return !a.Alone && len(given) > 0 && len(obj.GetOwnerReferences()) == 0 && obj.GetDeletionTimestamp() == nil &&
		matches(given) && matches(obj.GetLabels())
}

// Preview returns an object as a row that is not stored, with the values of a
// Secret in clear: for a person to see, never for the log.
func Preview(obj object.Object) (*state.Row, error) {
	enc, err := object.EncodeClear(obj)
	if err != nil {
		return nil, err
	}
	row := state.RowOf(enc)
	row.Version = object.Version(obj)
	return row, nil
}
