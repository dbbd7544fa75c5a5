package crd

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/storage/names"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/conversion"
)

// SubresourceStatus is the subresource through which clients write only the status.
const SubresourceStatus = "status"

// A Request creates or replaces a custom object.
type Request struct {
	Definition *Definition
	// Object is the desired object in any served version. Prepare does not modify it.
	Object *unstructured.Unstructured
	// Old is the current object in the same version, from [Registry.Read]. It is nil for a creation.
	Old *unstructured.Unstructured
	// Subresource is empty, SubresourceStatus or "scale". Object is the whole object in each case.
	Subresource string

	// Mutate, if not nil, modifies the pruned and defaulted object. It calls mutating webhooks.
	Mutate func(context.Context, *unstructured.Unstructured) error
	// Admit, if not nil, may reject the final, valid object. It calls validating webhooks.
	Admit func(context.Context, *unstructured.Unstructured) error
	// Call calls the definition's conversion webhook, if it has one.
	Call conversion.Caller
}

// Prepared is a custom object that is ready to be stored.
type Prepared struct {
	Stored   *object.Custom             // in the storage version
	Served   *unstructured.Unstructured // in the version of the request
	Unknown  []string                   // paths of the request's fields that the schema does not declare
	Warnings []string
}

// Prepare prunes, defaults, admits, validates and converts an object, and sets its status and
// generation, as Kubernetes does. It may call webhooks, so its caller must hold no
// lock. An invalid object is reported as an *apierrors.StatusError.
func (r *Registry) Prepare(ctx context.Context, req Request) (*Prepared, error) {
	d := req.Definition
	u := req.Object.DeepCopy()
	v, typeErrs := d.versionFor(u)
	if len(typeErrs) > 0 {
		return nil, apierrors.NewInvalid(d.GroupKind(), u.GetName(), typeErrs)
	}
	s, err := r.Schema(d, v.Name)
	if err != nil {
		return nil, err
	}
	out := &Prepared{Served: u}
	if out.Unknown, err = s.Prune(u); err != nil {
		return nil, apierrors.NewBadRequest(fmt.Sprintf("%s in version %q cannot be handled as a %[1]s: %[3]v", d.Names.Kind, v.Name, err))
	}
	if err := s.defaultForWrite(ctx, u); err != nil {
		return nil, err
	}
	if req.Mutate != nil {
		if err := req.Mutate(ctx, u); err != nil {
			return nil, err
		}
		if err := s.normalizeForWrite(ctx, u); err != nil {
			return nil, err
		}
	}
	merge(d, v, u, req.Old, req.Subresource)
	if err := checkGrowth(u, req.Old); err != nil {
		return nil, err
	}
	errs := validateMetadata(d, u, req.Old)
	errs = s.validate(ctx, u, req.Old, req.Subresource, errs)
	errs = append(errs, validateScale(v, u, req.Subresource)...)
	if len(errs) > 0 {
		return nil, apierrors.NewInvalid(d.GroupKind(), u.GetName(), errs)
	}
	if req.Admit != nil {
		if err := req.Admit(ctx, u); err != nil {
			return nil, err
		}
	}
	out.Warnings = finalizerWarnings(u, req.Old)
	out.Stored, err = r.toStored(ctx, req.Call, d, u.DeepCopy())
	return out, err
}

// versionFor returns the version that u is in.
func (d *Definition) versionFor(u *unstructured.Unstructured) (*Version, field.ErrorList) {
	v := d.Version(versionOf(u))
	switch {
	case u.GetKind() != d.Names.Kind:
		return nil, field.ErrorList{field.Invalid(field.NewPath("kind"), u.GetKind(), "must be "+d.Names.Kind)}
	case v != nil && v.Served && u.GetAPIVersion() == d.APIVersion(v.Name):
		return v, nil
	}
	var served []string
	for i := range d.Versions {
		if v := &d.Versions[i]; v.Served {
			served = append(served, d.APIVersion(v.Name))
		}
	}
	return nil, field.ErrorList{field.NotSupported(field.NewPath("apiVersion"), u.GetAPIVersion(), served)}
}

// toStored converts u to the storage version. It takes ownership of u.
func (r *Registry) toStored(ctx context.Context, call conversion.Caller, d *Definition, u *unstructured.Unstructured) (*object.Custom, error) {
	storage := d.Storage()
	if err := r.Convert(ctx, call, d, storage.Name, u); err != nil {
		return nil, err
	}
	s, err := r.Schema(d, storage.Name)
	if err != nil {
		return nil, err
	}
	// SchemaID promises that the whole object conforms to this schema. That includes a status that was
	// dropped, and the parts that come from an old object, which may have been read under another schema.
	if err := s.normalizeForWrite(ctx, u); err != nil {
		return nil, err
	}
	stored, err := object.CustomFrom(d.Name, u)
	if err != nil {
		return nil, err
	}
	stored.SchemaID = storage.SchemaID
	return stored, nil
}

// merge resets the fields of u that a write to the subresource cannot change, and sets the
// generation. old is nil for a new object.
func merge(d *Definition, v *Version, u, old *unstructured.Unstructured, subresource string) {
	if !d.Namespaced {
		u.SetNamespace("")
	}
	switch {
	case old == nil:
		if v.HasStatus() {
			delete(u.Object, "status")
		}
		if u.GetName() == "" && u.GetGenerateName() != "" {
			u.SetName(names.SimpleNameGenerator.GenerateName(u.GetGenerateName()))
		}
		u.SetGeneration(1)
		u.SetDeletionTimestamp(nil)
		u.SetDeletionGracePeriodSeconds(nil)
	case subresource == SubresourceStatus:
		given := *u
		u.Object = runtime.DeepCopyJSON(old.Object)
		u.SetManagedFields(given.GetManagedFields())
		copyStatus(u, &given)
	default:
		if v.HasStatus() {
			copyStatus(u, old)
		}
		if u.GetUID() == "" {
			u.SetUID(old.GetUID())
		}
		u.SetResourceVersion(old.GetResourceVersion()) // the store checks the version
		u.SetCreationTimestamp(old.GetCreationTimestamp())
		if at := old.GetDeletionTimestamp(); at != nil {
			u.SetDeletionTimestamp(at)
			u.SetDeletionGracePeriodSeconds(old.GetDeletionGracePeriodSeconds())
		}
		u.SetGeneration(old.GetGeneration())
		if !sameContent(u, old) {
			u.SetGeneration(old.GetGeneration() + 1)
		}
	}
}

func copyStatus(to, from *unstructured.Unstructured) {
	delete(to.Object, "status")
	if status, ok := from.Object["status"]; ok {
		to.Object["status"] = runtime.DeepCopyJSONValue(status)
	}
}

// sameContent reports whether two objects differ at most in their metadata.
func sameContent(a, b *unstructured.Unstructured) bool {
	x, y := maps.Clone(a.Object), maps.Clone(b.Object)
	delete(x, "metadata")
	delete(y, "metadata")
	return equality.Semantic.DeepEqual(x, y)
}

func validateMetadata(d *Definition, u, old *unstructured.Unstructured) field.ErrorList {
	path := field.NewPath("metadata")
	errs := apivalidation.ValidateObjectMetaAccessor(u, d.Namespaced, apivalidation.NameIsDNSSubdomain, path)
	if old == nil {
		return errs
	}
	for _, e := range apivalidation.ValidateObjectMetaAccessorUpdate(u, old, path) {
		if !slices.ContainsFunc(errs, func(known *field.Error) bool { return known.Error() == e.Error() }) {
			errs = append(errs, e)
		}
	}
	return errs
}

// validateScale checks the fields that the scale subresource reads.
func validateScale(v *Version, u *unstructured.Unstructured, subresource string) (errs field.ErrorList) {
	scale := v.Scale()
	if scale == nil {
		return nil
	}
	split := func(path string) []string { return strings.Split(strings.TrimPrefix(path, "."), ".") }
	paths := []string{scale.SpecReplicasPath, scale.StatusReplicasPath}
	if subresource == SubresourceStatus {
		paths = paths[1:]
	}
	for _, path := range paths {
		switch n, _, err := unstructured.NestedInt64(u.Object, split(path)...); {
		case err != nil:
			errs = append(errs, field.Invalid(field.NewPath(path), n, err.Error()))
		case n < 0:
			errs = append(errs, field.Invalid(field.NewPath(path), n, "should be a non-negative integer"))
		case n > math.MaxInt32:
			errs = append(errs, field.Invalid(field.NewPath(path), n, fmt.Sprintf("should be less than or equal to %d", math.MaxInt32)))
		}
	}
	if path := scale.LabelSelectorPath; path != nil {
		if selector, _, err := unstructured.NestedString(u.Object, split(*path)...); err != nil {
			errs = append(errs, field.Invalid(field.NewPath(*path), selector, err.Error()))
		}
	}
	return errs
}

// finalizerWarnings returns Kubernetes' warnings about new finalizers that have no path.
func finalizerWarnings(u, old *unstructured.Unstructured) (out []string) {
	known := map[string]bool{"kubernetes": true, metav1.FinalizerOrphanDependents: true, metav1.FinalizerDeleteDependents: true}
	if old != nil {
		for _, name := range old.GetFinalizers() {
			known[name] = true
		}
	}
	for _, name := range u.GetFinalizers() {
		if known[name] || strings.Contains(name, "/") {
			continue
		}
		advice := "a domain-qualified finalizer name"
		if strings.Contains(name, ".") {
			advice += " including a path (/)"
		}
		out = append(out, fmt.Sprintf("metadata.finalizers: %q: prefer %s to avoid accidental conflicts with other finalizer writers", name, advice))
	}
	return out
}
