package ownership

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/skein-dev/skein/agent/object"
)

// A Conflict is a value of another manager that a manifest would overwrite or remove.
type Conflict struct {
	Manager string
	Time    *metav1.Time // nil if unknown
	Live    Field
	Next    *Field // nil if the field would be removed
}

// Conflicts returns the values that would be lost if w replaced old with next by applying a
// manifest. They are sorted by path.
func Conflicts(next, old object.Object, w Writer) ([]Conflict, error) {
	if !slices.ContainsFunc(old.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool { return !w.isManifest(&e) }) {
		return nil, nil
	}
	oldValue, err := typedValue(old)
	if err != nil {
		return nil, err
	}
	nextValue, err := typedValue(next)
	if err != nil {
		return nil, err
	}
	m, err := decode(old, oldValue, w)
	if err != nil {
		return nil, err
	}
	before, err := fieldsOf(oldValue)
	if err != nil {
		return nil, err
	}
	after, err := fieldsOf(nextValue)
	if err != nil {
		return nil, err
	}
	var out []Conflict
	remaining := withAncestors(after)
	for _, key := range slices.Sorted(maps.Keys(before)) {
		live := before[key]
		want, kept := after[key]
		if !live.leaf || kept && reflect.DeepEqual(live.Value, want.Value) {
			continue
		}
		owner := m.owner(live.Path)
		if owner == nil || isEmpty(live.Value) && remaining[key] {
			continue
		}
		c := Conflict{Manager: owner.Manager, Time: owner.Time, Live: live}
		if kept {
			c.Next = &want
		}
		out = append(out, c)
	}
	return out, nil
}

// owner returns the manager, other than the manifest, an undo or an automatic update, that most
// recently wrote the field, or nil.
func (m *managers) owner(path fieldpath.Path) *manager {
	var out *manager
	for _, o := range m.others {
		yields := isUndo(o.Manager) || o.Manager == AutomaticUpdate
		if o.fields.Has(path) && !yields && (out == nil || unix(o.Time) >= unix(out.Time)) {
			out = o
		}
	}
	return out
}

// isEmpty reports whether v is null or {}. Adding fields to such a value loses nothing.
func isEmpty(v any) bool {
	fields, isMap := v.(map[string]any)
	return v == nil || isMap && len(fields) == 0
}

// withAncestors returns the string forms of the paths of all fields and of their ancestors.
func withAncestors(fields map[string]Field) map[string]bool {
	out := make(map[string]bool, len(fields))
	for _, f := range fields {
		for path := f.Path; len(path) > 0 && !out[path.String()]; path = path[:len(path)-1] {
			out[path.String()] = true
		}
	}
	return out
}

// ExplainConflict extends the error of a server-side apply to live with the time of each
// conflicting update, and with the user who ran "skein apply". It returns other errors unchanged.
func ExplainConflict(err error, live metav1.Object) error {
	var conflict *apierrors.StatusError
	if !errors.As(err, &conflict) || !apierrors.HasStatusCause(err, metav1.CauseTypeFieldManagerConflict) {
		return err
	}
	status := conflict.ErrStatus
	for _, e := range live.GetManagedFields() {
		name := strconv.Quote(e.Manager)
		user := live.GetAnnotations()[object.AnnotationAppliedBy]
		prefix := "conflict with " + name
		if e.Subresource != "" {
			prefix += " with subresource " + strconv.Quote(e.Subresource)
		}
		if e.Operation == update {
			prefix += " using " + e.APIVersion
		}
		if e.Time == nil || !slices.ContainsFunc(status.Details.Causes, func(c metav1.StatusCause) bool { return c.Message == prefix }) {
			continue
		}
		at := e.Time.UTC().Format(time.RFC3339)
		if e.Operation == update {
			status.Message += fmt.Sprintf("\n%s made its change at %s", name, at)
		} else if e.Manager == object.ManagerApply && user != "" {
			status.Message += fmt.Sprintf("\n%s applied a manifest at %s", strconv.Quote(user), at)
		}
	}
	return &apierrors.StatusError{ErrStatus: status}
}
