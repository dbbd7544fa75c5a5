package ownership

import (
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"
	"sigs.k8s.io/structured-merge-diff/v6/typed"

	"github.com/skein-dev/skein/agent/object"
)

// Declare makes "skein apply" a manager of exactly those fields of obj that a manifest declares.
// declares receives values of Field.At. Defaults stay unmanaged, so that a Kubernetes client can set
// them without a conflict.
func Declare(obj object.Object, declares func(at string) bool) error {
	m, _, err := declare(obj, declares, Writer{})
	if err != nil {
		return err
	}
	return m.encode(obj)
}

// Confirm is like Declare, but also takes the declared fields away from the managers that set them
// with an update. A later manifest can then change those fields without a conflict. Other appliers,
// such as Helm, remain joint managers. If there is no field to take, Confirm leaves obj unchanged and
// returns false.
func Confirm(obj object.Object, declares func(at string) bool, w Writer) (bool, error) {
	if !slices.ContainsFunc(obj.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool { return e.Operation == update }) {
		return false, nil
	}
	m, declared, err := declare(obj, declares, w)
	if err != nil {
		return false, err
	}
	taken := false
	for _, o := range m.others {
		if o.Operation == update && !o.fields.Intersection(declared).Empty() {
			o.fields = o.fields.Difference(declared)
			taken = true
		}
	}
	if !taken {
		return false, nil
	}
	return true, m.encode(obj)
}

// declare returns the managers of obj with a new entry for the manifest, and that entry's fields.
func declare(obj object.Object, declares func(at string) bool, w Writer) (*managers, *fieldpath.Set, error) {
	v, err := typedValue(obj)
	if err != nil {
		return nil, nil, err
	}
	fields, err := fieldsOf(v)
	if err != nil {
		return nil, nil, err
	}
	declared := fieldpath.NewSet()
	for _, key := range slices.Sorted(maps.Keys(fields)) { // sorted insertion appends
		if f := fields[key]; declares(f.At) {
			declared.Insert(f.Path)
		}
	}
	m, err := decode(obj, v, w)
	if err != nil {
		return nil, nil, err
	}
	entry := newManager(obj, object.ManagerApply, apply, declared)
	if m.manifest != nil {
		entry.Time = m.manifest.Time
	}
	m.manifest = entry
	return m, declared, nil
}

// Record updates the managedFields of next for a change by w. old is nil for a new object. Other
// managers lose the fields that change. If w applies a manifest, [Declare] has already determined
// its fields. Otherwise w becomes the manager of the changed fields, except those whose values differ
// from requested, which the cluster has filled in. requested may be nil.
func Record(next, old, requested object.Object, w Writer) error {
	v, err := typedValue(next)
	if err != nil {
		return err
	}
	m, err := decode(next, v, w)
	if err != nil {
		return err
	}
	changed, removed, err := difference(old, v)
	if err != nil {
		return err
	}
	lost := changed.Union(removed)
	for _, o := range m.others {
		o.fields = o.fields.Difference(lost)
	}
	now := &metav1.Time{Time: w.Time.UTC().Truncate(time.Second)}
	if m.manifest != nil && w.Whole {
		m.manifest.Manager = w.name()
		m.manifest.Time = now
	} else if m.manifest != nil {
		m.manifest.fields = m.manifest.fields.Difference(lost)
	}
	if !w.Whole {
		filled, _, err := difference(requested, v)
		if err != nil {
			return err
		}
		if own := changed.Difference(filled); !own.Empty() {
			entry := newManager(next, w.name(), update, own)
			entry.Time = now
			m.add(entry)
		}
	}
	if e := m.manifest; e != nil && e.Manager != object.ManagerApply {
		annotations := map[string]string{}
		maps.Copy(annotations, next.GetAnnotations())
		annotations[object.AnnotationAppliedBy] = e.Manager
		e.Manager = object.ManagerApply
		next.SetAnnotations(annotations)
	}
	return m.encode(next)
}

// difference returns the fields that are new or modified in after, and those that after lacks. Both
// sets are empty if before is nil.
func difference(before object.Object, after *typed.TypedValue) (changed, removed *fieldpath.Set, err error) {
	if before == nil {
		return fieldpath.NewSet(), fieldpath.NewSet(), nil
	}
	v, err := typedValue(before)
	if err != nil {
		return nil, nil, err
	}
	c, err := v.Compare(after)
	if err != nil {
		return nil, nil, err
	}
	return userFields(c.Added.Union(c.Modified)), c.Removed, nil
}
