package store

import (
	"bytes"
	"context"
	"errors"
	"maps"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/managedfields"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/schema"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// isExtension reports whether a kind is custom or CustomResourceDefinition. Kubernetes' libraries
// validate these kinds, so skein's field rules do not apply.
func isExtension(kind string) bool {
	return object.IsCustom(kind) || kind == object.KindCustomResourceDefinition
}

// extensionRules implements kindRules for one write to a custom object or a definition. Its fields
// are set by a merge or a patch, which work on the untyped object in the version of the request.
type extensionRules struct {
	*Store
	def    *crd.Definition // nil for a definition
	fields *ownership.UntypedKind
	live   *unstructured.Unstructured // nil for a new object
	draft  *unstructured.Unstructured
	lost   []ownership.Conflict
	locate func([]schema.Problem) error // points at the problems in the user's text
}

// open reads the live object in one version of its kind.
func (e *extensionRules) open(ctx context.Context, w *write, version string) error {
	w.tracked = true
	if e.def == nil {
		e.fields = &ownership.UntypedKind{
			Kind:  apiextensionsv1.SchemeGroupVersion.WithKind(object.KindCustomResourceDefinition),
			Types: func(string) (managedfields.TypeConverter, error) { return ownership.TypeConverter(), nil },
		}
		if w.before == nil {
			return nil
		}
		e.live = &unstructured.Unstructured{}
		return e.live.UnmarshalJSON(w.before.Body)
	}
	e.fields = &ownership.UntypedKind{
		Kind: e.def.GroupKind().WithVersion(version),
		Types: func(version string) (managedfields.TypeConverter, error) {
			if e.def.Version(version) == nil {
				return nil, nil
			}
			compiled, err := e.definitions.Schema(e.def, version)
			if err != nil {
				return nil, err
			}
			return compiled.TypeConverter()
		},
		Convert: func(obj *unstructured.Unstructured, apiVersion string) error {
			return e.definitions.Convert(ctx, e.webhooks().Call, e.def, kubeschema.FromAPIVersionAndKind(apiVersion, "").Version, obj)
		},
	}
	if w.before == nil {
		return nil
	}
	live, err := e.ReadCustom(ctx, e.def, version, w.before)
	if err == nil {
		e.live = live[0]
	}
	return err
}

func (e *extensionRules) merge(ctx context.Context, w *write) error {
	m := w.manifest
	desired := w.manifest.Desired()
	version := desired.GroupVersionKind().Version
	if object.IsCustom(w.Key.Kind) {
		e.def = w.batch.definitions[w.Key.Kind]
		if e.def == nil {
			e.def = e.definitions.Current().Named(w.Key.Kind)
		}
		if e.def == nil {
			return m.Reject("kind", "", "the definition of this kind is not established")
		} else if e.def.Version(version) == nil {
			return m.Reject("apiVersion", "try again", "the definition of this kind has just changed")
		}
	}
	if err := e.open(ctx, w, version); err != nil {
		return err
	}
	if err := m.CheckPreconditions(w.old); err != nil {
		return err
	}

	e.locate = m.RejectAll
	if e.ownsStatus() {
		delete(desired.Object, "status")
	}
	unknown, err := e.dropUnknown(desired)
	if len(unknown) > 0 && !m.Lenient {
		return m.RejectAll(unknown)
	} else if len(unknown) > 0 {
		w.result.Warnings = []string{m.RejectAll(unknown).Error()}
	}
	if err == nil && e.live == nil {
		e.draft, err = e.fields.Create(desired, m.Alone)
	} else if err == nil {
		e.draft, e.lost, err = e.fields.Apply(e.live, desired, e.manager(w.by, true))
	}
	return e.located(err)
}

func (e *extensionRules) patch(ctx context.Context, w *write, version string, req *skeinv1.PatchRequest) error {
	if object.IsCustom(w.Key.Kind) {
		e.def = e.definitions.Current().Named(w.Key.Kind)
		if e.def == nil || e.def.Version(version) == nil {
			return errorf(Conflict, "try again", "the definition of this kind has just changed%s", nothingChanged)
		}
	}
	if err := e.open(ctx, w, version); err != nil {
		return err
	}
	patched, err := manifest.PatchUntyped(w.before, e.live, req)
	if err != nil {
		return err
	}
	e.locate = patched.RejectAll
	problems, err := e.dropUnknown(patched.Object)
	if e.ownsStatus() && !schema.SameJSON(patched.Object.Object["status"], e.live.Object["status"]) {
		problems = append(problems, schema.Problem{Path: "status", Msg: "cannot be changed: it is set by the object's controller"})
	}
	if len(problems) > 0 {
		return e.locate(problems)
	}
	if err == nil {
		e.draft, err = e.fields.Update(e.live, patched.Object, e.manager(w.by, false))
	}
	return e.located(err)
}

// replace requires a custom object that comes from [crd.Registry.Prepare], which determines its
// status and generation.
func (e *extensionRules) replace(w *write, obj object.Object, subresource string) error {
	e.settle(w, object.KindOf(obj).Shallow(obj), subresource)
	if w.before != nil {
		encoded, err := object.Encode(w.next)
		if err != nil || bytes.Equal(encoded.GetBody(), w.before.Body) {
			w.setNext(w.next, manifest.Unchanged)
			return err
		}
	}
	return checkCustomMetadata(w)
}

// settle makes next the desired object, with the fields that only the cluster sets.
func (e *extensionRules) settle(w *write, next object.Object, subresource string) {
	action := manifest.Configured
	generation := next.GetGeneration()
	if w.old == nil {
		action = manifest.Created
		manifest.KeepSystemFields(next, manifest.NewSystemFields(e.cfg.UID(), e.cfg.Now()))
	} else {
		manifest.KeepSystemFields(next, w.old)
		if generation > w.old.GetGeneration() {
			next.SetGeneration(w.old.GetGeneration() + 1)
		}
	}
	if given, ok := next.(*apiextensionsv1.CustomResourceDefinition); ok {
		old, _ := w.old.(*apiextensionsv1.CustomResourceDefinition)
		next = mergeDefinition(given, old, subresource)
	}
	keepGatewayAnnotations(next, w.old)
	w.setNext(next, action)
}

func (e *extensionRules) admit(ctx context.Context, w *write) (err error) {
	if e.draft != nil {
		err = e.located(e.admitDraft(ctx, w))
	} else if w.dirty {
		w.next, err = e.callWebhooks(ctx, w, w.old, w.next)
	}
	if err != nil {
		return err
	}

	w.reviewed = true
	if !w.dirty {
		return nil
	}
	if err := w.checkMayApply(); err != nil {
		return err
	}
	if next, ok := w.next.(*apiextensionsv1.CustomResourceDefinition); ok {
		old, _ := w.old.(*apiextensionsv1.CustomResourceDefinition)
		crd.RecordStorageVersion(next)
		if causes := e.definitions.Validate(ctx, next, old); len(causes) > 0 {
			return invalidError(w.Key, causes)
		}
	}
	return nil
}

// admitDraft defaults, admits and validates the result of a merge or a patch.
func (e *extensionRules) admitDraft(ctx context.Context, w *write) (err error) {
	mayWrite := w.checkMayApply() == nil // otherwise any change is denied, so webhooks must not see it
	var next object.Object
	if e.def == nil {
		given := new(apiextensionsv1.CustomResourceDefinition)
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(e.draft.Object, given); err != nil {
			return err
		}
		old, _ := w.old.(*apiextensionsv1.CustomResourceDefinition)
		next = mergeDefinition(given, old, "")
		if mayWrite {
			if next, err = e.callWebhooks(ctx, w, w.old, next); err != nil {
				return err
			}
		}
	} else {
		req := crd.Request{Definition: e.def, Object: e.draft, Old: e.live, Call: e.webhooks().Call}
		if mayWrite {
			e.addWebhooks(w, &req, e.fields.Kind)
		}
		prepared, err := e.definitions.Prepare(ctx, req)
		if err != nil {
			return err
		}
		next = prepared.Stored
		w.result.Warnings = append(w.result.Warnings, prepared.Warnings...)
	}
	e.settle(w, next, "")
	// The request may hold many large objects.
	e.live = nil
	e.draft = nil
	switch {
	case w.old == nil:
	case !sameExceptManagers(w.next, w.old):
		if w.manifest != nil {
			w.conflicts = w.manifest.DescribeConflicts(e.lost, w.old, e.cfg.Now())
		}
	case w.manifest == nil:
		w.setNext(w.old, manifest.Unchanged)
	default:
		w.result.Action = manifest.Unchanged
		w.dirty = !maps.Equal(fieldOwners(w.next), fieldOwners(w.old))
	}
	return nil
}

// located converts an error of Kubernetes' validation or of a merge to one that points at the
// user's text.
func (e *extensionRules) located(err error) error {
	if err == nil || errors.As(err, new(*Error)) {
		return err
	}
	var problems []schema.Problem
	if status, ok := errors.AsType[*apierrors.StatusError](err); ok && status.ErrStatus.Details != nil {
		for _, cause := range status.ErrStatus.Details.Causes {
			problems = append(problems, schema.Problem{Path: cause.Field, Msg: cause.Message})
		}
	}
	if len(problems) == 0 {
		problems = []schema.Problem{{Msg: err.Error()}}
	}
	return e.locate(problems)
}

// dropUnknown removes the fields that the schema does not declare from u, and returns them.
func (e *extensionRules) dropUnknown(u *unstructured.Unstructured) (unknown []schema.Problem, err error) {
	if e.def == nil {
		err := runtime.DefaultUnstructuredConverter.FromUnstructuredWithValidation(u.Object, new(apiextensionsv1.CustomResourceDefinition), true)
		return nil, err
	}
	compiled, err := e.definitions.Schema(e.def, e.fields.Kind.Version)
	if err != nil {
		return nil, err
	}
	paths, err := compiled.Prune(u)
	for _, path := range paths {
		unknown = append(unknown, schema.Problem{Path: path, Msg: "unknown field", Hint: `list the fields with "skein explain ` + e.def.Name + `"`})
	}
	return unknown, err
}

// ownsStatus reports whether the status is written only through its subresource.
func (e *extensionRules) ownsStatus() bool {
	return e.def == nil || e.def.Version(e.fields.Kind.Version).HasStatus()
}

func sameExceptManagers(a, b object.Object) bool {
	a = object.KindOf(a).Shallow(a)
	b = object.KindOf(b).Shallow(b)
	a.SetManagedFields(nil)
	b.SetManagedFields(nil)
	return schema.SameJSON(a, b)
}

// fieldOwners returns the managedFields of obj without their times.
func fieldOwners(obj object.Object) map[string]string {
	out := map[string]string{}
	for _, e := range obj.GetManagedFields() {
		if e.FieldsV1 != nil {
			out[e.Manager+"/"+string(e.Operation)+"/"+e.APIVersion+"/"+e.Subresource] = e.FieldsV1.GetRawString()
		}
	}
	return out
}
