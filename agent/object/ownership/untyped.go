package ownership

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"
	"sigs.k8s.io/structured-merge-diff/v6/typed"

	"github.com/skein-dev/skein/agent/object"
)

// managerCreate manages the fields of an untyped object that was created by "skein create". The next
// manifest takes them over.
const managerCreate = object.ManagerApply + "-create"

// An UntypedKind tracks the fields of one version of a kind that has no Go type. Controllers often
// write to the spec of such objects, so a manifest is merged as in a server-side apply: fields that
// it has never declared keep their values.
type UntypedKind struct {
	Kind kubeschema.GroupVersionKind
	// Types returns the types of a version, or nil if the version no longer exists.
	Types func(version string) (managedfields.TypeConverter, error)
	// Convert converts an object to another version, in place.
	Convert func(obj *unstructured.Unstructured, apiVersion string) error
}

func (k *UntypedKind) fieldManager() (*managedfields.FieldManager, error) {
	s := untypedScheme{k}
	return managedfields.NewDefaultCRDFieldManager(s, s, s, s, k.Kind, k.Kind.GroupVersion(), "", nil)
}

// Create returns desired with the managedFields of a new object. An object that is created alone
// belongs to no set of manifests; see [DeclaredLabels].
func (k *UntypedKind) Create(desired *unstructured.Unstructured, alone bool) (*unstructured.Unstructured, error) {
	empty := &unstructured.Unstructured{}
	empty.SetGroupVersionKind(k.Kind)
	if alone {
		return k.merge(empty, desired, managerCreate)
	}
	return k.merge(empty, desired, object.ManagerApply)
}

// Apply merges desired into a copy of live. It also returns the values of other managers that the
// result overwrites. As with [Confirm], earlier updates lose the fields that desired declares.
func (k *UntypedKind) Apply(live, desired *unstructured.Unstructured, w Writer) (*unstructured.Unstructured, []Conflict, error) {
	live = live.DeepCopy()
	entries := live.GetManagedFields()
	if i := slices.IndexFunc(entries, func(e metav1.ManagedFieldsEntry) bool { return e.Manager == managerCreate }); i >= 0 && manifestEntry(entries) == nil {
		entries[i].Manager = object.ManagerApply
		live.SetManagedFields(entries)
	}
	next, err := k.merge(live.DeepCopy(), desired, object.ManagerApply)
	if err != nil {
		return nil, nil, err
	}
	conflicts, err := k.conflicts(live, next)
	if err != nil {
		return nil, nil, err
	}
	return next, conflicts, w.takeDeclared(next)
}

func (k *UntypedKind) merge(live, desired *unstructured.Unstructured, manager string) (*unstructured.Unstructured, error) {
	m, err := k.fieldManager()
	if err != nil {
		return nil, err
	}
	return asUnstructured(m.Apply(live, desired, manager, true))
}

// Update makes w the manager of the fields in which next differs from live.
func (k *UntypedKind) Update(live, next *unstructured.Unstructured, w Writer) (*unstructured.Unstructured, error) {
	m, err := k.fieldManager()
	if err != nil {
		return nil, err
	}
	return asUnstructured(m.Update(live.DeepCopy(), next, w.name()))
}

func asUnstructured(obj runtime.Object, err error) (*unstructured.Unstructured, error) {
	u, ok := obj.(*unstructured.Unstructured)
	if err == nil && !ok {
		err = fmt.Errorf("unexpected object of type %T", obj)
	}
	return u, err
}

// conflicts returns the fields that other managers own in live and no longer own in next.
func (k *UntypedKind) conflicts(live, next *unstructured.Unstructured) (out []Conflict, err error) {
	remaining := next.GetManagedFields()
	for _, e := range live.GetManagedFields() {
		lost := parseFields(&e)
		if lost == nil || isManifestEntry(e) {
			continue
		}
		if i := slices.IndexFunc(remaining, func(o metav1.ManagedFieldsEntry) bool {
			return o.Manager == e.Manager && o.Operation == e.Operation && o.Subresource == e.Subresource && o.APIVersion == e.APIVersion
		}); i >= 0 {
			lost = lost.Difference(parseFields(&remaining[i]))
		}
		lost.Leaves().Iterate(func(path fieldpath.Path) {
			out = append(out, Conflict{Manager: e.Manager, Time: e.Time, Live: Field{Path: path.Copy()}})
		})
	}
	if len(out) == 0 {
		return nil, nil
	}
	before, err := k.fields(live)
	if err != nil {
		return nil, err
	}
	after, err := k.fields(next)
	if err != nil {
		return nil, err
	}
	for i := range out {
		c := &out[i]
		key := c.Live.Path.String()
		c.Live.At = strings.TrimPrefix(key, ".") // kept if the path is that of another version
		if f, ok := before[key]; ok {
			c.Live = f
		}
		if f, ok := after[key]; ok {
			c.Next = &f
		}
	}
	return slices.DeleteFunc(out, func(c Conflict) bool {
		return c.Next == nil && isEmpty(c.Live.Value) && before[c.Live.Path.String()].leaf
	}), nil
}

func (k *UntypedKind) fields(obj *unstructured.Unstructured) (map[string]Field, error) {
	obj = obj.DeepCopy()
	obj.SetManagedFields(nil)
	v, err := untypedScheme{k}.ObjectToTyped(obj, typed.AllowDuplicates)
	if err != nil {
		return nil, err
	}
	return fieldsOf(v)
}

func isManifestEntry(e metav1.ManagedFieldsEntry) bool {
	return e.Manager == object.ManagerApply && e.Operation == apply
}

// manifestEntry returns the entry of "skein apply", or nil.
func manifestEntry(entries []metav1.ManagedFieldsEntry) *metav1.ManagedFieldsEntry {
	if i := slices.IndexFunc(entries, isManifestEntry); i >= 0 {
		return &entries[i]
	}
	return nil
}

// takeDeclared removes the fields of the manifest from the entries of skein's other commands and of
// w itself. The entries of controllers are kept, so that an unchanged manifest causes no write.
func (w Writer) takeDeclared(obj *unstructured.Unstructured) error {
	entries := obj.GetManagedFields()
	own := manifestEntry(entries)
	if own == nil {
		return nil
	}
	declared := parseFields(own)
	var kept []metav1.ManagedFieldsEntry
	for _, e := range entries {
		if e.Operation == update && (IsCommand(e.Manager) || e.Manager == w.name()) && e.APIVersion == own.APIVersion {
			rest := parseFields(&e).Difference(declared)
			if rest.Empty() {
				continue
			}
			raw, err := rest.ToJSON()
			if err != nil {
				return fmt.Errorf("encode fields of manager %q: %w", e.Manager, err)
			}
			e.FieldsV1 = metav1.NewFieldsV1(string(raw))
		}
		kept = append(kept, e)
	}
	obj.SetManagedFields(kept)
	return nil
}

// DeclaredLabels returns the keys of the labels that "skein apply" manages.
func DeclaredLabels(obj metav1.Object) (keys []string) {
	e := manifestEntry(obj.GetManagedFields())
	if e == nil {
		return nil
	}
	fields := parseFields(e)
	for key := range obj.GetLabels() {
		if fields != nil && fields.Has(fieldpath.MakePathOrDie("metadata", "labels", key)) {
			keys = append(keys, key)
		}
	}
	return keys
}

// untypedScheme implements the interfaces through which a field manager accesses a kind.
type untypedScheme struct{ kind *UntypedKind }

func (s untypedScheme) types(gvk kubeschema.GroupVersionKind) (managedfields.TypeConverter, error) {
	types, err := s.kind.Types(gvk.Version)
	if types == nil && err == nil { // this error makes the field manager drop the entries of that version
		err = runtime.NewNotRegisteredErrForKind("", gvk)
	}
	return types, err
}

func (s untypedScheme) ObjectToTyped(obj runtime.Object, opts ...typed.ValidationOptions) (*typed.TypedValue, error) {
	types, err := s.types(obj.GetObjectKind().GroupVersionKind())
	if err != nil {
		return nil, err
	}
	return types.ObjectToTyped(obj, opts...)
}

func (untypedScheme) TypedToObject(v *typed.TypedValue) (runtime.Object, error) {
	return converter{}.TypedToObject(v)
}

func (s untypedScheme) ConvertToVersion(in runtime.Object, target runtime.GroupVersioner) (runtime.Object, error) {
	obj, err := asUnstructured(in, nil)
	if err != nil {
		return nil, err
	}
	gvk, _ := target.KindForGroupVersionKinds([]kubeschema.GroupVersionKind{obj.GroupVersionKind()})
	if gvk == obj.GroupVersionKind() {
		return obj, nil
	}
	if _, err := s.types(gvk); err != nil {
		return nil, err
	}
	obj = obj.DeepCopy()
	return obj, s.kind.Convert(obj, gvk.GroupVersion().String())
}

func (untypedScheme) Convert(_, _, _ any) error { return errors.ErrUnsupported }

func (untypedScheme) ConvertFieldLabel(kubeschema.GroupVersionKind, string, string) (label, value string, err error) {
	return "", "", errors.ErrUnsupported
}

func (untypedScheme) Default(runtime.Object) {}

func (untypedScheme) New(gvk kubeschema.GroupVersionKind) (runtime.Object, error) {
	obj := &unstructured.Unstructured{}
	obj.SetGroupVersionKind(gvk)
	return obj, nil
}
