package store

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/managedfields"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// errStale means that an object changed after its write was prepared.
var errStale = errors.New("the prepared write is out of date")

// An untypedWrite is a change to a custom object or a definition. It is prepared before the commit
// loop, because that may compile schemas and call webhooks.
type untypedWrite struct {
	def    *crd.Definition // nil for a definition
	fields *ownership.UntypedKind
	row    *state.Row                 // nil for a new object
	live   *unstructured.Unstructured // the object in row, in the version of the request

	reviews   *reviews // nil if no webhooks are called
	plan      objectPlan
	committed bool // a definition that has already been stored
}

// newUntypedWrite reads the object with the given key in one version. def is nil for a definition.
func (s *Store) newUntypedWrite(ctx context.Context, def *crd.Definition, version string, key state.Key) (*untypedWrite, error) {
	w := &untypedWrite{def: def, plan: objectPlan{result: Result{Key: key, Action: manifest.Created}}}
	if def == nil {
		w.fields = &ownership.UntypedKind{
			Kind:  apiextensionsv1.SchemeGroupVersion.WithKind(object.KindCustomResourceDefinition),
			Types: func(string) (managedfields.TypeConverter, error) { return ownership.TypeConverter(), nil },
		}
	} else {
		w.fields = s.customFields(ctx, def, version)
	}
	row, exists := s.state().Get(key)
	if !exists {
		return w, nil
	}
	w.row, w.plan.result.Action, w.plan.result.Version = row, manifest.Configured, row.Version
	var err error
	if w.plan.old, err = object.DecodeAny(row); err != nil {
		return nil, err
	}
	if def == nil {
		w.live = &unstructured.Unstructured{}
		return w, w.live.UnmarshalJSON(row.Body)
	}
	live, err := s.ReadCustom(ctx, def, version, row)
	if err != nil {
		return nil, err
	}
	w.live = live[0]
	return w, nil
}

// ReadCustom returns the custom objects in rows as a client sees them in one version.
func (s *Store) ReadCustom(ctx context.Context, def *crd.Definition, version string, rows ...*state.Row) ([]*unstructured.Unstructured, error) {
	objs, err := s.definitions.Read(ctx, s.cfg.Call, def, version, rows...)
	if err != nil {
		return nil, errorf(Refused, "", "%v", err)
	}
	return objs, nil
}

func (s *Store) customFields(ctx context.Context, def *crd.Definition, version string) *ownership.UntypedKind {
	return &ownership.UntypedKind{
		Kind: def.GroupKind().WithVersion(version),
		Types: func(version string) (managedfields.TypeConverter, error) {
			if def.Version(version) == nil {
				return nil, nil
			}
			compiled, err := s.definitions.Schema(def, version)
			if err != nil {
				return nil, err
			}
			return compiled.TypeConverter()
		},
		Convert: func(obj *unstructured.Unstructured, apiVersion string) error {
			return s.definitions.Convert(ctx, s.cfg.Call, def, kubeschema.FromAPIVersionAndKind(apiVersion, "").Version, obj)
		},
	}
}

// dropUnknown removes the fields that the schema does not declare from u, and returns them.
func (s *Store) dropUnknown(w *untypedWrite, u *unstructured.Unstructured) (unknown []schema.Problem, err error) {
	if w.def == nil {
		err := runtime.DefaultUnstructuredConverter.FromUnstructuredWithValidation(u.Object, new(apiextensionsv1.CustomResourceDefinition), true)
		return nil, err
	}
	compiled, err := s.definitions.Schema(w.def, w.fields.Kind.Version)
	if err != nil {
		return nil, err
	}
	paths, err := compiled.Prune(u)
	for _, path := range paths {
		unknown = append(unknown, schema.Problem{Path: path, Msg: "unknown field", Hint: `list the fields with "skein explain ` + w.def.Name + `"`})
	}
	return unknown, err
}

// ownsStatus reports whether the status is written only through its subresource.
func (w *untypedWrite) ownsStatus() bool {
	return w.def == nil || w.def.Version(w.fields.Kind.Version).HasStatus()
}

// finishUntyped validates next and completes the plan of w.
func (s *Store) finishUntyped(ctx context.Context, w *untypedWrite, next *unstructured.Unstructured) error {
	if w.def == nil {
		given := new(apiextensionsv1.CustomResourceDefinition)
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(next.Object, given); err != nil {
			return err
		}
		old, _ := w.plan.old.(*apiextensionsv1.CustomResourceDefinition)
		w.plan.next = mergeDefinition(given, old, "")
		if err := s.reviewDefinition(ctx, w); err != nil {
			return err
		}
	} else {
		req := crd.Request{Definition: w.def, Object: next, Old: w.live, Call: s.cfg.Call}
		s.reviewCustom(w, &req)
		prepared, err := s.definitions.Prepare(ctx, req)
		if err != nil {
			return err
		}
		w.plan.next, w.plan.result.Warnings = prepared.Stored, append(w.plan.result.Warnings, prepared.Warnings...)
	}
	keepGatewayAnnotations(w.plan.next, w.plan.old)
	if w.row == nil {
		keepSystemFields(w.plan.next, &metav1.ObjectMeta{UID: types.UID(s.cfg.UID()), CreationTimestamp: metav1.NewTime(s.cfg.Now().UTC().Truncate(time.Second))})
	} else if keepSystemFields(w.plan.next, w.plan.old); sameExceptManagers(w.plan.next, w.plan.old) {
		w.plan.result.Action = manifest.Unchanged
	}
	w.plan.result.Object, w.plan.result.Generation = w.plan.next, w.plan.next.GetGeneration()
	return nil
}

func sameExceptManagers(a, b object.Object) bool {
	a, b = object.KindOf(a).Shallow(a), object.KindOf(b).Shallow(b)
	a.SetManagedFields(nil)
	b.SetManagedFields(nil)
	return schema.SameJSON(a, b)
}

// needsWrite reports whether the object or the ownership of its fields changes.
func (w *untypedWrite) needsWrite() bool {
	if w.plan.result.Action != manifest.Unchanged {
		return !w.committed
	}
	owners := func(obj object.Object) map[string]string {
		out := map[string]string{}
		for _, e := range obj.GetManagedFields() {
			if e.FieldsV1 != nil {
				out[e.Manager+"/"+string(e.Operation)+"/"+e.APIVersion+"/"+e.Subresource] = e.FieldsV1.GetRawString()
			}
		}
		return out
	}
	return !w.committed && !reflect.DeepEqual(owners(w.plan.next), owners(w.plan.old))
}

func (w *untypedWrite) request() WriteRequest {
	return WriteRequest{Object: w.plan.next, Expect: w.plan.result.Version}
}

// problemsOf converts an error of Kubernetes' validation or of a merge to problems.
func problemsOf(err error) (problems []schema.Problem) {
	if status, ok := errors.AsType[*apierrors.StatusError](err); ok && status.ErrStatus.Details != nil {
		for _, cause := range status.ErrStatus.Details.Causes {
			problems = append(problems, schema.Problem{Path: cause.Field, Msg: cause.Message})
		}
	}
	if len(problems) == 0 {
		problems = []schema.Problem{{Msg: err.Error()}}
	}
	return problems
}

// prepareManifest merges an untyped manifest into the live object.
func (s *Store) prepareManifest(ctx context.Context, by Writer, def *crd.Definition, m *manifest.Manifest, opt ApplyOptions, r *reviews) (*untypedWrite, error) {
	key, desired := m.Key(), m.Desired()
	_, exists := s.state().Get(key)
	switch err := checkCompare(by, key, exists); {
	case err != nil:
		return nil, err
	case exists && opt.Create:
		return nil, errorf(AlreadyExists, `update it with "skein apply", or delete it first`, "%s %q already exists%s%s", m.Kind.Singular, key.Name, inNamespace(key.Namespace), nothingChanged)
	case m.Generated && !opt.Create:
		return nil, m.Reject("metadata.generateName", `set metadata.name, or use "skein create -f"`, "cannot be applied, because each apply would create another object")
	case def != nil && def.Version(desired.GroupVersionKind().Version) == nil:
		return nil, m.Reject("apiVersion", "try again", "the definition of this kind has just changed")
	}
	w, err := s.newUntypedWrite(ctx, def, desired.GroupVersionKind().Version, key)
	if err != nil {
		return nil, err
	}
	if checkApply(by, key, w.row != nil) == nil { // otherwise any change is denied below
		w.reviews = r
	}
	if err := m.CheckPreconditions(w.plan.old); err != nil {
		return nil, err
	}
	if w.ownsStatus() {
		delete(desired.Object, "status")
	}
	unknown, err := s.dropUnknown(w, desired)
	if len(unknown) > 0 && !m.Lenient {
		return nil, m.RejectAll(unknown)
	} else if len(unknown) > 0 {
		w.plan.result.Warnings = []string{m.RejectAll(unknown).Error()}
	}
	var next *unstructured.Unstructured
	var conflicts []ownership.Conflict
	if err == nil && w.live == nil {
		next, err = w.fields.Create(desired, m.Alone)
	} else if err == nil {
		next, conflicts, err = w.fields.Apply(w.live, desired, s.manager(by, true))
	}
	if err == nil {
		err = s.finishUntyped(ctx, w, next)
	}
	if errors.As(err, new(*Error)) {
		return nil, err
	} else if err != nil {
		return nil, m.RejectAll(problemsOf(err))
	}
	if w.plan.result.Action == manifest.Configured {
		w.plan.conflicts = m.DescribeConflicts(conflicts, w.plan.old, s.cfg.Now())
	}
	if !w.needsWrite() {
		return w, nil
	}
	return w, checkApply(by, key, w.row != nil)
}

// prepareUntyped prepares the definitions among manifests, and then the custom objects, which are
// checked against those definitions. It keeps the entries of writes that are committed.
func (s *Store) prepareUntyped(ctx context.Context, by Writer, manifests []manifest.Manifest, opt ApplyOptions, writes map[state.Key]*untypedWrite) error {
	pending, r := map[string]*crd.Definition{}, newReviews(by, opt.DryRun || opt.Diff, manifests)
	for _, custom := range []bool{false, true} {
		rejected := rejections{}
		for i := range manifests {
			m := &manifests[i]
			if w := writes[m.Key()]; !m.Untyped() || object.IsCustom(m.Kind.Name) != custom || w != nil && w.committed {
				continue
			}
			def := pending[m.Kind.Name]
			if custom && def == nil {
				if def = s.definitions.Current().Named(m.Kind.Name); def == nil {
					return m.Reject("kind", "", "the definition of this kind is not established")
				}
			}
			w, err := s.prepareManifest(ctx, by, def, m, opt, r)
			if err == nil && !custom && w.needsWrite() {
				var checked Result
				if _, err = s.planExtension(by, w.request(), &checked); err == nil {
					pending[m.Key().Name], err = crd.Pending(checked.Object.(*apiextensionsv1.CustomResourceDefinition))
				}
			}
			if refusal, ok := errors.AsType[*Error](err); ok && r != nil && refusal.Reason == Refused {
				return err // each further object might wait for the same failing webhook
			}
			if writes[m.Key()] = w; !rejected.add(m.Key(), err) {
				return err
			}
		}
		if err := rejected.err(); err != nil {
			return err
		}
	}
	return nil
}

// applyUntyped implements Apply for manifests that include custom objects or definitions. A few
// definitions can fill a transaction, so each is stored on its own once the whole set has passed a
// dry run.
func (s *Store) applyUntyped(ctx context.Context, by Writer, manifests []manifest.Manifest, opt ApplyOptions) (out *Applied, err error) {
	writes := map[state.Key]*untypedWrite{}
	attempt := func() (*Applied, error) {
		if err := s.prepareUntyped(ctx, by, manifests, opt, writes); err != nil {
			return nil, err
		}
		var definitions []*untypedWrite
		for i := range manifests {
			if w := writes[manifests[i].Key()]; w != nil && w.def == nil && w.needsWrite() && !opt.DryRun && !opt.Diff {
				definitions = append(definitions, w)
			}
		}
		if len(definitions) > 0 {
			trial := opt
			trial.DryRun = true
			if _, err := s.applyPrepared(ctx, by, manifests, trial, writes); err != nil {
				return nil, err
			}
		}
		for _, w := range definitions {
			if _, err := s.Write(ctx, by, w.request()); errors.As(err, new(*state.ConflictError)) {
				return nil, errStale
			} else if err != nil {
				return nil, err
			}
			w.committed = true
		}
		return s.applyPrepared(ctx, by, manifests, opt, writes)
	}
	for range maxCommitAttempts {
		if out, err = attempt(); !errors.Is(err, errStale) {
			return out, err
		}
	}
	return nil, errorf(Conflict, "try again", "too many concurrent changes to these objects")
}

// planUntyped returns the plan for a prepared manifest. Definitions are not part of the set's
// transaction.
func (s *Store) planUntyped(set *applySet, m *manifest.Manifest) (*objectPlan, error) {
	w := set.untyped[m.Key()]
	if w == nil { // Precheck prepares nothing
		return &objectPlan{}, nil
	}
	plan := w.plan
	plan.result.Warnings = slices.Clone(plan.result.Warnings)
	if w.def == nil || !w.needsWrite() {
		return &plan, nil
	}
	if row, exists := s.state().Get(m.Key()); exists != (w.row != nil) || exists && row.Version != w.row.Version {
		return nil, errStale
	}
	err := s.checkNamespace(m.Key().Namespace, set.manifests)
	if err == nil {
		plan.op, err = s.planWrite(&write{by: set.by, before: w.row, old: plan.old, next: plan.next, set: set.given, batch: set, manifest: m, tracked: true})
	}
	return &plan, err
}

// PatchUntyped patches a custom object in one of its versions or, if def is nil, a definition.
func (s *Store) PatchUntyped(ctx context.Context, by Writer, def *crd.Definition, version string, key state.Key, opt UpdateOptions, req *skeinv1.PatchRequest) (Result, error) {
	for range maxCommitAttempts {
		w, err := s.newUntypedWrite(ctx, def, version, key)
		switch {
		case err != nil:
			return Result{}, err
		case w.row == nil:
			kind, _ := object.KindNamed(key.Kind)
			return Result{}, s.Missing(kind, key.Namespace, key.Name)
		case opt.Expect != 0 && opt.Expect != w.row.Version:
			return Result{}, &state.ConflictError{Key: key, Have: w.row.Version, Want: opt.Expect}
		}
		w.reviews = newReviews(by, opt.DryRun, nil)
		if err := s.preparePatch(ctx, by, w, req); err != nil {
			return Result{}, err
		}
		if w.plan.result.Action == manifest.Unchanged {
			w.plan.result.Object = w.plan.old
			return w.plan.result, nil
		}
		request := w.request()
		request.DryRun = opt.DryRun
		if out, err := s.Write(ctx, by, request); !errors.As(err, new(*state.ConflictError)) {
			out.Warnings = append(w.plan.result.Warnings, out.Warnings...)
			return out, err
		}
	}
	return Result{}, errorf(Conflict, "try again", "too many concurrent changes to this object"+nothingChanged)
}

func (s *Store) preparePatch(ctx context.Context, by Writer, w *untypedWrite, req *skeinv1.PatchRequest) error {
	patched, err := manifest.PatchUntyped(w.row, w.live, req)
	if err != nil {
		return err
	}
	next := patched.Object
	problems, err := s.dropUnknown(w, next)
	if w.ownsStatus() && !schema.SameJSON(next.Object["status"], w.live.Object["status"]) {
		problems = append(problems, schema.Problem{Path: "status", Msg: "cannot be changed: it is set by the object's controller"})
	}
	if len(problems) > 0 {
		return patched.RejectAll(problems)
	}
	if err == nil {
		next, err = w.fields.Update(w.live, next, s.manager(by, false))
	}
	if err == nil {
		err = s.finishUntyped(ctx, w, next)
	}
	if err != nil && !errors.As(err, new(*Error)) {
		return patched.RejectAll(problemsOf(err))
	}
	return err
}

// prunableKinds returns the built-in and the custom kinds.
func (s *Store) prunableKinds() []object.Kind {
	all := object.Kinds()
	for _, def := range s.definitions.Current().All() {
		all = append(all, def.Kind())
	}
	return all
}
