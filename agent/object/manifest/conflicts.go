package manifest

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/project/hostpaths"
)

const hintForce = `use --force to overwrite the current value, or update the manifest to match; run "skein diff" to see all differences`

// A leaf is a value in a conflict message.
type leaf struct {
	at   string // path as shown in errors: spec.template.spec.containers[0].image
	text string // JSON encoding
}

func leafOf(f *ownership.Field) leaf {
	text, _ := json.Marshal(f.Value) // it was converted from an object that can be encoded
	return leaf{at: f.At, text: string(text)}
}

// Conflicts returns an error for each field whose value would be lost by replacing old with next,
// the result of applying m. Only fields that have a manager other than "skein apply" are checked.
// A manifest that was exported from the live object and then edited never conflicts, because its
// author has seen the other manager's changes.
func (m *Manifest) Conflicts(next, old object.Object, w ownership.Writer) ([]*Error, error) {
	conflicts, err := ownership.Conflicts(next, old, w)
	if err != nil {
		return nil, err
	}
	return m.DescribeConflicts(conflicts, old, w.Time), nil
}

// DescribeConflicts returns an error for each conflict between m and old; see [Manifest.Conflicts].
func (m *Manifest) DescribeConflicts(conflicts []ownership.Conflict, old object.Object, now time.Time) []*Error {
	var lost schema.Problems
	for _, c := range conflicts {
		if m.source.covers(old, c.Live.At) || isComposeAnnotation(c.Live.At) {
			continue
		}
		setBy := "(set by " + c.Manager
		if c.Time != nil {
			setBy += ", " + duration.HumanDuration(max(0, now.Sub(c.Time.Time))) + " ago"
		}

		live := leafOf(&c.Live)
		if c.Next != nil && (m.Untyped() || m.declares(c.Next.At)) {
			live, want := narrowDiff(live, leafOf(c.Next))
			lost.Hint(want.at, conflictHint(want.at), "is %s %s), but the manifest specifies %s", conflictValue(old, live), setBy, conflictValue(old, want))
		} else {
			lost.Hint(live.at, "add the field to the manifest, or use --force to discard the current value", "is %s %s), but the manifest omits it", conflictValue(old, live), setBy)
		}
	}
	return m.locate(lost.List)
}

// isComposeAnnotation reports whether path is that of an annotation that the Compose converter
// generates: the location of a project's files, its lists of host paths, or a part of a Pod template
// that Kubernetes has no field for. The user can neither omit such an annotation nor make it match,
// so it never conflicts.
func isComposeAnnotation(path string) bool {
	isKey := func(key string) bool { return path == schema.Keyed("metadata.annotations", key) }
	return isKey(object.AnnotationProject) || slices.ContainsFunc(hostpaths.NamespaceAnnotations(), isKey) ||
		strings.HasPrefix(path, `spec.template.metadata.annotations["compose.skein.dev/`)
}

// covers reports whether the field at path in old is unchanged since the manifest was exported.
func (s exportSource) covers(old object.Object, path string) bool {
	if s.uid == "" || s.uid != string(old.GetUID()) {
		return false
	}
	return s.version == object.Version(old) || strings.HasPrefix(path, "spec.") && s.generation == old.GetGeneration()
}

// conflictHint returns the hint for a conflict at the given path. If the field keeps its value when
// a manifest omits it, the hint suggests omitting the field.
func conflictHint(at string) string {
	if at == "spec.replicas" || at == "spec.paused" || strings.HasPrefix(at, "metadata.") {
		return "use --force to overwrite the field, or leave " + at + " out of the manifest to keep the current value"
	}
	return hintForce
}

// declares reports whether the manifest sets the field. A Secret's value may be set under either
// data or stringData.
func (m *Manifest) declares(at string) bool {
	if m.keepReplicas && at == "spec.replicas" {
		return false
	}
	return m.specifies(at) || strings.HasPrefix(at, "data") && m.specifies("stringData"+strings.TrimPrefix(at, "data"))
}

// conflictValue formats a value for an error message. For Secret data it shows only the size.
func conflictValue(obj object.Object, g leaf) string {
	if _, secret := obj.(*corev1.Secret); secret && strings.HasPrefix(g.at, "data") {
		var value []byte
		_ = json.Unmarshal([]byte(g.text), &value) // encoded from []byte, so it cannot fail
		return fmt.Sprintf("a value of %d bytes", object.PlaintextSize(value))
	}
	return schema.Clip(g.text)
}

// narrowDiff reduces two values of a field to the parts that differ. Lists and scalars that are
// short enough to print in full are returned unchanged.
func narrowDiff(live, want leaf) (leaf, leaf) {
	if !strings.HasPrefix(live.text, "{") && schema.Clip(live.text) == live.text && schema.Clip(want.text) == want.text {
		return live, want
	}
	var a, b any
	if json.Unmarshal([]byte(live.text), &a) != nil || json.Unmarshal([]byte(want.text), &b) != nil {
		return live, want
	}
	at := want.at
	for {
		path, nextA, nextB, ok := onlyDifference(at, a, b)
		if !ok {
			break
		}
		at = path
		a = nextA
		b = nextB
	}
	listA, isList := a.([]any)
	listB, areLists := b.([]any)
	if isList && areLists { // omit common items
		has := func(list []any, item any) bool {
			return slices.ContainsFunc(list, func(other any) bool { return reflect.DeepEqual(item, other) })
		}
		onlyA := slices.DeleteFunc(slices.Clone(listA), func(item any) bool { return has(listB, item) })
		onlyB := slices.DeleteFunc(slices.Clone(listB), func(item any) bool { return has(listA, item) })
		if len(onlyA)+len(onlyB) > 0 {
			a = onlyA
			b = onlyB
		}
	}
	textA, errA := json.Marshal(a)
	textB, errB := json.Marshal(b)
	if errA != nil || errB != nil {
		return live, want
	}
	return leaf{at: at, text: string(textA)}, leaf{at: at, text: string(textB)}
}

// onlyDifference returns the path and the two values of the only child in which a and b differ. ok
// is false unless exactly one child differs.
func onlyDifference(at string, a, b any) (path string, nextA, nextB any, ok bool) {
	found := 0
	switch a := a.(type) {
	case []any:
		b, same := b.([]any)
		if !same || len(a) != len(b) {
			return "", nil, nil, false
		}
		for i := range a {
			if !reflect.DeepEqual(a[i], b[i]) {
				found++
				path = schema.Indexed(at, i)
				nextA = a[i]
				nextB = b[i]
			}
		}
	case map[string]any:
		b, same := b.(map[string]any)
		if !same || len(a) != len(b) {
			return "", nil, nil, false
		}
		for key := range a {
			if other, both := b[key]; !both || !reflect.DeepEqual(a[key], other) {
				found++
				path = schema.Keyed(at, key)
				nextA = a[key]
				nextB = other
			}
		}
	}
	return path, nextA, nextB, found == 1
}

// Confirm makes the manifest the only manager of each field that an update has set and that the
// manifest now declares. A later manifest can then change those fields without a conflict. Confirm
// reports whether any field changed its manager.
func (m *Manifest) Confirm(next object.Object, w ownership.Writer) (bool, error) {
	return ownership.Confirm(next, m.declares, w)
}
