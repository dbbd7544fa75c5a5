package ownership

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"
	"sigs.k8s.io/structured-merge-diff/v6/typed"

	"github.com/skein-dev/skein/agent/object"
)

const (
	apply  = metav1.ManagedFieldsOperationApply
	update = metav1.ManagedFieldsOperationUpdate

	maxUpdaters = 10  // entries with the operation Update, as in Kubernetes
	maxName     = 128 // bytes in a manager's name, as in Kubernetes
	mergedName  = "several people"
)

// A Writer identifies who changes an object with one of skein's commands, and when.
type Writer struct {
	Name  string // such as "anna (skein scale)"
	Whole bool   // the change applies a whole manifest
	Time  time.Time
}

func (w Writer) name() string {
	return strings.ToValidUTF8(w.Name[:min(len(w.Name), maxName)], "")
}

// IsCommand reports whether a manager's name is that of one of skein's commands.
func IsCommand(name string) bool {
	return name == mergedName || strings.Contains(name, " (skein") && strings.HasSuffix(name, ")")
}

// isManifest reports whether an entry belongs to "skein apply". Before stored format 12, such entries
// were named after their writers. No migration can recognize that of a client that did not send its
// command, because any Kubernetes client may have the same name. It counts when that client writes again.
func (w Writer) isManifest(e *metav1.ManagedFieldsEntry) bool {
	return e.Operation == apply && (e.Manager == object.ManagerApply || w.Name != "" && e.Manager == w.name())
}

// HasKubernetesManager reports whether a client of the Kubernetes API manages a field of obj.
func HasKubernetesManager(obj metav1.Object) bool {
	return slices.ContainsFunc(obj.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool {
		return e.Manager != object.ManagerApply && !IsCommand(e.Manager)
	})
}

// SetByOther reports whether a manager other than "skein apply" owns a field of obj.
func SetByOther(obj metav1.Object, names ...string) bool {
	var path fieldpath.Path
	for _, name := range names {
		path = append(path, fieldpath.FieldNameElement(name))
	}
	return slices.ContainsFunc(obj.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool {
		fields := parseFields(&e)
		return fields != nil && fields.Has(path) && !(Writer{}).isManifest(&e)
	})
}

// parseFields returns the fields of an entry, or nil if their format is unknown.
func parseFields(e *metav1.ManagedFieldsEntry) *fieldpath.Set {
	fields := fieldpath.NewSet()
	if e.FieldsV1 == nil || fields.FromJSON(strings.NewReader(e.FieldsV1.GetRawString())) != nil {
		return nil
	}
	return fields
}

// A manager is a decoded entry of managedFields.
type manager struct {
	metav1.ManagedFieldsEntry
	fields *fieldpath.Set
}

// managers holds the decoded managedFields of an object.
type managers struct {
	manifest *manager   // the entry of "skein apply", or nil
	others   []*manager // the latest writer is last
}

// decode returns the managers of obj. As in Kubernetes, their fields are reconciled with the
// schema of v, in which a value may have become atomic.
func decode(obj object.Object, v *typed.TypedValue, w Writer) (*managers, error) {
	m := &managers{}
	for _, e := range obj.GetManagedFields() {
		fields := parseFields(&e)
		if fields == nil {
			continue
		}
		if reconciled, err := typed.ReconcileFieldSetWithSchema(fields, v); err != nil {
			return nil, fmt.Errorf("convert fields of manager %q: %w", e.Manager, err)
		} else if reconciled != nil {
			fields = reconciled
		}
		if !w.isManifest(&e) {
			m.add(&manager{e, fields})
			continue
		}
		if m.manifest != nil {
			fields = fields.Union(m.manifest.fields)
		}
		m.manifest = &manager{e, fields}
	}
	return m, nil
}

// add appends a manager, and merges an earlier entry of the same manager into it.
func (m *managers) add(next *manager) {
	m.others = slices.DeleteFunc(m.others, func(o *manager) bool {
		same := o.Manager == next.Manager && o.Operation == next.Operation && o.Subresource == next.Subresource && o.APIVersion == next.APIVersion
		if same {
			next.fields = next.fields.Union(o.fields)
		}
		return same
	})
	m.others = append(m.others, next)
}

// newManager returns a manager without a time.
func newManager(obj object.Object, name string, op metav1.ManagedFieldsOperationType, fields *fieldpath.Set) *manager {
	return &manager{metav1.ManagedFieldsEntry{Manager: name, Operation: op, APIVersion: object.KindOf(obj).APIVersion, FieldsType: "FieldsV1"}, fields}
}

// compact drops the managers that have no fields, and merges the oldest updaters while there are
// too many. The entry of the manifest is kept, because it records when the manifest was applied.
func (m *managers) compact() {
	m.others = slices.DeleteFunc(m.others, func(o *manager) bool { return o.fields.Empty() })
	updaters := slices.DeleteFunc(slices.Clone(m.others), func(o *manager) bool { return o.Operation != update || o.Subresource != "" })
	slices.SortStableFunc(updaters, func(a, b *manager) int { return cmp.Compare(unix(a.Time), unix(b.Time)) })
	for ; len(updaters) > maxUpdaters; updaters = updaters[1:] {
		oldest, next := updaters[0], updaters[1]
		next.Manager = mergedName
		next.fields = next.fields.Union(oldest.fields)
		m.others = slices.DeleteFunc(m.others, func(o *manager) bool { return o == oldest })
	}
}

func unix(t *metav1.Time) int64 {
	if t == nil {
		return 0
	}
	return t.Unix()
}

// encode replaces the managedFields of obj.
func (m *managers) encode(obj object.Object) error {
	m.compact()
	var entries []metav1.ManagedFieldsEntry
	for _, o := range slices.Concat([]*manager{m.manifest}, m.others) {
		if o == nil {
			continue
		}
		raw, err := o.fields.ToJSON()
		if err != nil {
			return fmt.Errorf("encode fields of manager %q: %w", o.Manager, err)
		}
		o.FieldsV1 = metav1.NewFieldsV1(string(raw))
		entries = append(entries, o.ManagedFieldsEntry)
	}
	obj.SetManagedFields(entries)
	return nil
}
