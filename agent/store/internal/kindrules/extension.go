package kindrules

import (
	"bytes"
	"context"
	"errors"
	"maps"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// extensionRules implements KindRules for one write to a custom object or a definition. Its fields
// are set by a merge or a patch, which work on the untyped object in the version of the request.
type extensionRules struct {
	*Factory
	def    *crd.Definition // nil for a definition
	fields *ownership.UntypedKind
	live   *unstructured.Unstructured // nil for a new object
	draft  *unstructured.Unstructured
	lost   []ownership.Conflict
	locate func([]schema.Problem) error // points at the problems in the user's text
}

// open reads the live object in one version of its kind.
func (e *extensionRules) open(ctx context.Context, w *request.Write, version string) error {
	w.Tracked = true
	if e.def == nil {
		e.fields = &ownership.UntypedKind{
			Kind:  apiextensionsv1.SchemeGroupVersion.WithKind(object.KindCustomResourceDefinition),
			Types: func(string) (managedfields.TypeConverter, error) { return ownership.TypeConverter(), nil },
		}
		if w.Before == nil {
			return nil
		}
		e.live = &unstructured.Unstructured{}
		return e.live.UnmarshalJSON(w.Before.Body)
	}
	e.fields = &ownership.UntypedKind{
		Kind: e.def.GroupKind().WithVersion(version),
		Types: func(version string) (managedfields.TypeConverter, error) {
			if e.def.Version(version) == nil {
				return nil, nil
			}
			compiled, err := e.Definitions.Schema(e.def, version)
			if err != nil {
				return nil, err
			}
			return compiled.TypeConverter()
		},
		Convert: func(obj *unstructured.Unstructured, apiVersion string) error {
			return e.Definitions.Convert(ctx, e.Hooks.Admitter().Call, e.def, kubeschema.FromAPIVersionAndKind(apiVersion, "").Version, obj)
		},
	}
	if w.Before == nil {
		return nil
	}
	live, err := e.ReadCustom(ctx, e.def, version, w.Before)
	if err == nil {
		e.live = live[0]
	}
	return err
}

func (e *extensionRules) Merge(ctx context.Context, w *request.Write) error {
	m := w.Manifest
	desired := w.Manifest.Desired()
	version := desired.GroupVersionKind().Version
	if object.IsCustom(w.Key.Kind) {
		e.def = w.Set.Definitions[w.Key.Kind]
		if e.def == nil {
			e.def = e.Definitions.Current().Named(w.Key.Kind)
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
	if err := m.CheckPreconditions(w.Old); err != nil {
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
		w.Result.Warnings = []string{m.RejectAll(unknown).Error()}
	}
	if err == nil && e.live == nil {
		e.draft, err = e.fields.Create(desired, m.Alone)
	} else if err == nil {
		e.draft, e.lost, err = e.fields.Apply(e.live, desired, w.By.Manager(true, e.Now()))
	}
	return e.located(err)
}

func (e *extensionRules) Patch(ctx context.Context, w *request.Write, version string, req *skeinv1.PatchRequest) error {
	if object.IsCustom(w.Key.Kind) {
		e.def = e.Definitions.Current().Named(w.Key.Kind)
		if e.def == nil || e.def.Version(version) == nil {
			return reject.Errorf(reject.Conflict, "try again", "the definition of this kind has just changed%s", reject.NothingChanged)
		}
	}
	if err := e.open(ctx, w, version); err != nil {
		return err
	}
	patched, err := manifest.PatchUntyped(w.Before, e.live, req)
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
		e.draft, err = e.fields.Update(e.live, patched.Object, w.By.Manager(false, e.Now()))
	}
	return e.located(err)
}

// Replace requires a custom object that comes from [crd.Registry.Prepare], which determines its
// status and generation.
func (e *extensionRules) Replace(w *request.Write, obj object.Object, subresource string) error {
	e.settle(w, object.KindOf(obj).Shallow(obj), subresource)
	if w.Before != nil {
		encoded, err := object.Encode(w.Next)
		if err != nil || bytes.Equal(encoded.GetBody(), w.Before.Body) {
			w.SetNext(w.Next, manifest.Unchanged)
			return err
		}
	}
	return checkCustomMetadata(w)
}

// settle makes next the desired object, with the fields that only the cluster sets.
func (e *extensionRules) settle(w *request.Write, next object.Object, subresource string) {
	action := manifest.Configured
	generation := next.GetGeneration()
	if w.Old == nil {
		action = manifest.Created
		manifest.KeepSystemFields(next, manifest.NewSystemFields(e.UID(), e.Now()))
	} else {
		manifest.KeepSystemFields(next, w.Old)
		if generation > w.Old.GetGeneration() {
			next.SetGeneration(w.Old.GetGeneration() + 1)
		}
	}
	if given, ok := next.(*apiextensionsv1.CustomResourceDefinition); ok {
		old, _ := w.Old.(*apiextensionsv1.CustomResourceDefinition)
		next = mergeDefinition(given, old, subresource)
	}
	keepGatewayAnnotations(next, w.Old)
	w.SetNext(next, action)
}

func (e *extensionRules) Admit(ctx context.Context, w *request.Write) (err error) {
	if e.draft != nil {
		err = e.located(e.admitDraft(ctx, w))
	} else if w.Dirty {
		w.Next, err = e.Hooks.Call(ctx, w, w.Old, w.Next)
	}
	if err != nil {
		return err
	}

	w.Reviewed = true
	if !w.Dirty {
		return nil
	}
	if err := w.CheckMayApply(); err != nil {
		return err
	}
	if next, ok := w.Next.(*apiextensionsv1.CustomResourceDefinition); ok {
		old, _ := w.Old.(*apiextensionsv1.CustomResourceDefinition)
		crd.RecordStorageVersion(next)
		if causes := e.Definitions.Validate(ctx, next, old); len(causes) > 0 {
			return invalidError(w.Key, causes)
		}
	}
	return nil
}

// admitDraft defaults, admits and validates the result of a merge or a patch.
func (e *extensionRules) admitDraft(ctx context.Context, w *request.Write) (err error) {
	mayWrite := w.CheckMayApply() == nil // otherwise any change is denied, so webhooks must not see it
	var next object.Object
	if e.def == nil {
		given := new(apiextensionsv1.CustomResourceDefinition)
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(e.draft.Object, given); err != nil {
			return err
		}
		old, _ := w.Old.(*apiextensionsv1.CustomResourceDefinition)
		next = mergeDefinition(given, old, "")
		if mayWrite {
			if next, err = e.Hooks.Call(ctx, w, w.Old, next); err != nil {
				return err
			}
		}
	} else {
		req := crd.Request{Definition: e.def, Object: e.draft, Old: e.live, Call: e.Hooks.Admitter().Call}
		if mayWrite {
			e.Hooks.AddWebhooks(w, &req, e.fields.Kind)
		}
		prepared, err := e.Definitions.Prepare(ctx, req)
		if err != nil {
			return err
		}
		next = prepared.Stored
		w.Result.Warnings = append(w.Result.Warnings, prepared.Warnings...)
	}
	e.settle(w, next, "")
	// The request may hold many large objects.
	e.live = nil
	e.draft = nil
	switch {
	case w.Old == nil:
	case !sameExceptManagers(w.Next, w.Old):
		if w.Manifest != nil {
			w.Conflicts = w.Manifest.DescribeConflicts(e.lost, w.Old, e.Now())
		}
	case w.Manifest == nil:
		w.SetNext(w.Old, manifest.Unchanged)
	default:
		w.Result.Action = manifest.Unchanged
		w.Dirty = !maps.Equal(fieldOwners(w.Next), fieldOwners(w.Old))
	}
	return nil
}

// located converts an error of Kubernetes' validation or of a merge to one that points at the
// user's text.
func (e *extensionRules) located(err error) error {
	if err == nil || errors.As(err, new(*reject.Error)) {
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
	compiled, err := e.Definitions.Schema(e.def, e.fields.Kind.Version)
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

// ReadCustom returns the custom objects in rows as a client sees them in one version.
func (f *Factory) ReadCustom(ctx context.Context, def *crd.Definition, version string, rows ...*state.Row) ([]*unstructured.Unstructured, error) {
	objs, err := f.Definitions.Read(ctx, f.Hooks.Admitter().Call, def, version, rows...)
	if err != nil {
		return nil, reject.Errorf(reject.Refused, "", "%v", err)
	}
	return objs, nil
}

// checkCustomMetadata rejects invalid metadata, which would corrupt the row's key or indexes.
func checkCustomMetadata(w *request.Write) error {
	if _, custom := w.Next.(*object.Custom); !custom {
		return nil // the validation of a definition reports all problems at once
	}
	var p schema.Problems
	object.Validate(w.Next, &p)
	if w.Old != nil {
		object.ValidateUpdate(w.Next, w.Old, &p)
	}
	if len(p.List) == 0 {
		return nil
	}
	first := p.List[0]
	return reject.WithField(first.Path, reject.Errorf(reject.Invalid, "", "%s: %s: %s%s", describe.Key(object.KeyOf(w.Next)), first.Path, first.Msg, reject.NothingChanged))
}

// invalidError returns the error for an object that Kubernetes' validation rejects.
func invalidError(key state.Key, causes field.ErrorList) error {
	return &reject.Error{
		Reason: reject.Invalid, Field: causes[0].Field, Causes: causes,
		Message: describe.Key(key) + " is invalid: " + crd.Summarize(causes) + reject.NothingChanged,
	}
}

// mergeDefinition returns the definition that results from a write of given to a subresource, which
// may be empty. old is nil for a new definition.
func mergeDefinition(given, old *apiextensionsv1.CustomResourceDefinition, subresource string) *apiextensionsv1.CustomResourceDefinition {
	if old != nil && subresource == manifest.SubresourceStatus {
		next := *old
		next.Status = *given.Status.DeepCopy()
		next.ManagedFields = given.ManagedFields
		return &next
	}
	next := given.DeepCopy()
	next.Status = apiextensionsv1.CustomResourceDefinitionStatus{}
	if old != nil {
		next.Status = *old.Status.DeepCopy()
		next.Generation = old.Generation
	}
	object.Default(next)
	if old != nil && !equality.Semantic.DeepEqual(&next.Spec, &old.Spec) {
		next.Generation++
	}
	return next
}

// keepGatewayAnnotations gives a Gateway or a GatewayClass the cluster-managed annotation of its
// stored version, which is nil for a new object. A user who could set a Gateway's claims could take
// any host from another namespace.
func keepGatewayAnnotations(next, old object.Object) {
	var key string
	switch object.KeyOf(next).Kind {
	case builtin.Gateways:
		key = ingress.AnnotationClaims
	case builtin.GatewayClasses:
		key = object.AnnotationBuiltin
	default:
		return
	}
	annotations := map[string]string{}
	maps.Copy(annotations, next.GetAnnotations())
	delete(annotations, key)
	if old != nil && old.GetAnnotations()[key] != "" {
		annotations[key] = old.GetAnnotations()[key]
	}
	next.SetAnnotations(annotations)
}

// wakeForRollout wakes a sleeping Deployment whose template changes. The user who applies a broken
// version then sees it fail and roll back, rather than the next client.
func wakeForRollout(old, next object.Object) {
	if autoscaling.Asleep(next) && !object.SameTemplate(old, next) {
		autoscaling.Wake(next)
	}
}
