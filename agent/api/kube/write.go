package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/endpoints/handlers/fieldmanager"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/apiserver/pkg/storage/names"
	"k8s.io/apiserver/pkg/warning"

	"github.com/skein-dev/skein/agent/api/kube/reader"
	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

func (s *Server) writer(ctx context.Context) store.Writer {
	by := s.cfg.Backend.Writer(ctx).From(store.FromKubernetes)
	by.Conventions = store.KubernetesConventions
	return by
}

// versionOf returns the version of an object's row, or 0 if the object does not exist.
func versionOf(live *reader.Found) uint64 {
	if live == nil {
		return 0
	}
	return live.Row.Version
}

// live returns the current state of the named object, or nil if it does not exist.
func (g *registry) live(ctx context.Context, name string) (*reader.Found, error) {
	found, err := g.server.reader.Lookup(ctx, g.res, g.namespace(ctx), name)
	if apierrors.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	found.Object.GetObjectKind().SetGroupVersionKind(g.res.Kind)
	return &found, nil
}

// checkWritable rejects changes to objects that are built in or derived from others.
func (g *registry) checkWritable(live *reader.Found) error {
	name := live.Row.Key.Name
	if live.Source.Builtin != nil {
		if _, stored := g.server.cfg.Backend.Cfg.Consensus.Store().Get(live.Row.Key); !stored &&
			slices.ContainsFunc(live.Source.Builtin(), func(row *state.Row) bool { return row.Key == live.Row.Key }) {
			return apierrors.NewForbidden(g.res.GroupResource(), name, errors.New("it is built in and cannot be changed"))
		}
	}
	if live.Source.In == nil && g.res.Custom == nil {
		return g.errReadOnly(name)
	}
	return nil
}

func (g *registry) errReadOnly(name string) error {
	return newStatus(http.StatusMethodNotAllowed, metav1.StatusReasonMethodNotAllowed,
		fmt.Sprintf("%s %q is read-only because the cluster derives it from another object; change its owner instead", g.res.GroupResource(), name))
}

// maxNameAttempts limits how many names Create generates for one object.
const maxNameAttempts = 8

func (g *registry) Create(ctx context.Context, obj runtime.Object, validate rest.ValidateObjectFunc, opt *metav1.CreateOptions) (runtime.Object, error) {
	m := accessor(obj)
	if len(opt.DryRun) > 0 {
		m.SetResourceVersion("") // Kubernetes checks it only when it stores the object
	} else if m.GetResourceVersion() != "" {
		return nil, apierrors.NewBadRequest("resourceVersion should not be set on objects to be created")
	}
	generate := m.GetName() == "" && m.GetGenerateName() != ""
	for attempt := 1; ; attempt++ {
		if generate {
			m.SetName(names.SimpleNameGenerator.GenerateName(m.GetGenerateName()))
		}
		responseFrom(ctx).setName(m.GetName())
		out, err := g.create(ctx, obj, validate, len(opt.DryRun) > 0)
		if err = g.status(ctx, m.GetName(), err); !generate || !apierrors.IsAlreadyExists(err) || attempt == maxNameAttempts {
			return out, err
		}
	}
}

func (g *registry) create(ctx context.Context, obj runtime.Object, validate rest.ValidateObjectFunc, dryRun bool) (runtime.Object, error) {
	name := accessor(obj).GetName()
	if name == "" {
		return nil, apierrors.NewInvalid(g.res.Kind.GroupKind(), "", field.ErrorList{field.Required(field.NewPath("metadata", "name"), "name or generateName is required")})
	}
	source := &g.res.Stored.Sources[0]
	if source.In == nil && g.res.Custom == nil {
		return nil, g.errReadOnly(name)
	}
	if g.res.Stored.Status {
		copyField(obj, g.res.New(), "Status", "status")
	}
	stored, err := g.admit(ctx, source, obj.DeepCopyObject(), nil, validate)
	if err != nil {
		return nil, err
	}
	exists := apierrors.NewAlreadyExists(g.res.GroupResource(), name)
	if live, err := g.live(ctx, name); err != nil {
		return nil, err
	} else if live != nil {
		return nil, exists
	}
	out, err := g.write(ctx, source, stored, nil, dryRun)
	if isStale(err) {
		return nil, exists
	}
	var refusal *store.Error
	if namespace := g.namespace(ctx); errors.As(err, &refusal) && refusal.Reason == store.Refused && g.server.isTerminating(namespace) {
		text := "unable to create new content in namespace " + namespace + " because it is being terminated"
		forbidden := apierrors.NewForbidden(g.res.GroupResource(), name, errors.New(text))
		// Controllers stop retrying when they see this cause.
		forbidden.ErrStatus.Details.Causes = []metav1.StatusCause{{Type: corev1.NamespaceTerminatingCause, Field: "metadata.namespace", Message: "namespace " + namespace + " is being terminated"}}
		return nil, forbidden
	}
	return out, err
}

func (s *Server) isTerminating(namespace string) bool {
	row, ok := s.cfg.Backend.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNamespace, Name: namespace})
	if !ok {
		return false
	}
	ns, err := object.Decode[corev1.Namespace](row)
	return err == nil && ns.DeletionTimestamp != nil
}

func isStale(err error) bool {
	var conflict *state.ConflictError
	return errors.As(err, &conflict)
}

// retry calls attempt with the current object until no other write intervenes. Each repetition
// means that another write has succeeded, so only the request's deadline limits their number.
func (g *registry) retry(ctx context.Context, name string, attempt func(*reader.Found) error) error {
	live, err := g.live(ctx, name)
	if err != nil {
		return err
	}
	for {
		failure := attempt(live)
		if !isStale(failure) && (live != nil || !apierrors.IsAlreadyExists(failure)) && !isStoreNotFound(failure) {
			return failure
		}
		before := versionOf(live)
		if live, err = g.live(ctx, name); err != nil {
			return err
		}
		if versionOf(live) == before || ctx.Err() != nil {
			return failure
		}
	}
}

// Update implements PUT and PATCH. allowCreate is set for server-side apply.
func (g *registry) Update(ctx context.Context, name string, info rest.UpdatedObjectInfo, validateCreate rest.ValidateObjectFunc,
	validateUpdate rest.ValidateObjectUpdateFunc, allowCreate bool, opt *metav1.UpdateOptions,
) (out runtime.Object, created bool, err error) {
	dryRun := len(opt.DryRun) > 0
	err = g.retry(ctx, name, func(live *reader.Found) (err error) {
		created = live == nil
		if !created {
			out, err = g.update(ctx, live, info, validateUpdate, dryRun)
			return err
		}
		if g.subresource != "" || !allowCreate && !g.res.Stored.CreateOnUpdate {
			return apierrors.NewNotFound(g.res.GroupResource(), name)
		}
		if err := g.checkPreconditions(name, info.Preconditions(), &metav1.ObjectMeta{}); err != nil {
			return err
		}
		empty := g.res.New()
		empty.GetObjectKind().SetGroupVersionKind(g.res.Kind)
		obj, err := info.UpdatedObject(ctx, empty)
		if err != nil {
			return g.patchError(err)
		}
		rest.WipeObjectMetaSystemFields(accessor(obj))
		accessor(obj).SetResourceVersion("")
		out, err = g.create(ctx, obj, validateCreate, dryRun)
		return err
	})
	return out, created, g.status(ctx, name, err)
}

func (g *registry) update(ctx context.Context, live *reader.Found, info rest.UpdatedObjectInfo, validate rest.ValidateObjectUpdateFunc, dryRun bool) (runtime.Object, error) {
	old := accessor(live.Object)
	name := old.GetName()
	if err := g.checkWritable(live); err != nil {
		return nil, err
	}
	if err := g.checkPreconditions(name, info.Preconditions(), old); err != nil {
		return nil, err
	}
	obj, err := info.UpdatedObject(ctx, live.Object.DeepCopyObject())
	if err != nil {
		return nil, g.patchError(explainConflict(err, live.Row))
	}
	if lost := checkPatchedPorts(ctx, obj); lost != nil {
		return nil, apierrors.NewInvalid(g.res.Kind.GroupKind(), name, field.ErrorList{lost})
	}
	if err := g.checkSystemFields(accessor(obj), old); err != nil {
		return nil, err
	}
	manifest.KeepSystemFields(accessor(obj), old) // as webhooks expect them
	if manifest.IsPodSubresource(g.subresource) {
		if obj, err = manifest.ThroughSubresource(g.subresource, obj.(*corev1.Pod), live.Object.(*corev1.Pod)); err != nil {
			return nil, err
		}
	} else if g.subresource == "status" {
		copyField(obj, live.Object.DeepCopyObject(), "Spec", "spec")
	} else if g.res.Stored.Status {
		copyField(obj, live.Object.DeepCopyObject(), "Status", "status")
	}
	stored, err := g.admit(ctx, live.Source, obj, live, func(ctx context.Context, final runtime.Object) error {
		// A write that changes only the timestamps in managedFields changes nothing.
		same, err := fieldmanager.IgnoreManagedFieldsTimestampsTransformer(ctx, final, live.Object)
		if err != nil {
			return err
		}
		accessor(final).SetManagedFields(accessor(same).GetManagedFields())
		return validate(ctx, final, live.Object)
	})
	if err != nil {
		return nil, err
	}
	if ns, ok := obj.(*corev1.Namespace); ok && g.subresource == subresourceFinalize {
		warnFinalize(ctx, ns)
	}
	return g.write(ctx, live.Source, stored, live, dryRun)
}

// explainConflict adds who made the conflicting changes to the error of a server-side apply. Only
// the stored object names the user of "skein apply".
func explainConflict(err error, row *state.Row) error {
	var stored metav1.PartialObjectMetadata
	if !apierrors.IsConflict(err) || json.Unmarshal(row.Body, &stored) != nil {
		return err
	}
	return ownership.ExplainConflict(err, &stored)
}

// patchError keeps the message of a patch that does not fit the object's schema. Such errors have
// no type, and Kubernetes reports them with the code 500.
func (g *registry) patchError(err error) error {
	if known := apierrors.APIStatus(nil); errors.As(err, &known) {
		return err
	}
	return newStatus(http.StatusInternalServerError, metav1.StatusReasonUnknown, suggestDeclared(reflect.TypeOf(g.res.New()), err.Error()))
}

// checkSystemFields checks the resourceVersion, uid and deletionTimestamp of an update.
func (g *registry) checkSystemFields(next, old metav1.Object) error {
	invalid := func(name string, value any, text string) error {
		return apierrors.NewInvalid(g.res.Kind.GroupKind(), old.GetName(), field.ErrorList{field.Invalid(field.NewPath("metadata", name), value, text)})
	}
	version := next.GetResourceVersion()
	if _, err := strconv.ParseUint(version, 10, 64); version != "" && err != nil {
		return invalid("resourceVersion", version, "must be a version that the server returned")
	}
	switch unconditional := version == "" || version == "0"; {
	case unconditional && g.res.Stored.RequireVersion:
		return invalid("resourceVersion", 0, "must be specified for an update")
	case !unconditional && version != old.GetResourceVersion():
		return errModified(g.res.GroupResource(), old.GetName())
	case next.GetUID() != "" && next.GetUID() != old.GetUID():
		return invalid("uid", next.GetUID(), "field is immutable")
	case next.GetDeletionTimestamp() != nil && old.GetDeletionTimestamp() == nil:
		return invalid("deletionTimestamp", next.GetDeletionTimestamp(), "field is immutable")
	}
	return nil
}

// checkPreconditions returns a conflict unless obj satisfies pre, which may be nil.
func (g *registry) checkPreconditions(name string, pre *metav1.Preconditions, obj metav1.Object) error {
	failed := func(what string, want, got any) error {
		// Some clients match the wording of kube-apiserver.
		return apierrors.NewConflict(g.res.GroupResource(), name,
			fmt.Errorf("Precondition failed: %[1]s in precondition: %[2]v, %[1]s in object meta: %[3]v", what, want, got)) //nolint:staticcheck // see above
	}
	switch {
	case pre == nil:
	case pre.UID != nil && *pre.UID != obj.GetUID():
		return failed("UID", *pre.UID, obj.GetUID())
	case pre.ResourceVersion != nil && *pre.ResourceVersion != obj.GetResourceVersion():
		return failed("ResourceVersion", *pre.ResourceVersion, obj.GetResourceVersion())
	}
	return nil
}

func warnFinalize(ctx context.Context, ns *corev1.Namespace) {
	if !slices.Equal(ns.Spec.Finalizers, []corev1.FinalizerName{corev1.FinalizerKubernetes}) {
		warning.AddWarning(ctx, "", "spec.finalizers is ignored: a deleted namespace is removed as soon as it is empty; "+
			`run "skein explain namespace/`+ns.Name+`" to see which objects remain`)
	}
}

// write stores an object and returns the view of the result. live is nil for a new object.
func (g *registry) write(ctx context.Context, source *resource.Source, obj object.Object, live *reader.Found, dryRun bool) (runtime.Object, error) {
	req := store.WriteRequest{Object: obj, Subresource: g.subresource, Expect: versionOf(live), DryRun: dryRun}
	if g.subresource == subresourceFinalize {
		req.Subresource = ""
	}
	result, err := g.server.cfg.Backend.Store.Write(ctx, g.server.writer(ctx), req)
	if err != nil {
		return nil, err
	}
	return g.viewOf(ctx, source, result)
}

// admit validates a view and returns the object to store for it. live is nil for a new object.
func (g *registry) admit(ctx context.Context, source *resource.Source, view runtime.Object, live *reader.Found, validate rest.ValidateObjectFunc) (object.Object, error) {
	if g.res.Custom != nil {
		return g.prepareCustom(ctx, view, live, validate)
	}
	if err := validate(ctx, view); err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(accessor(view).GetAnnotations())) {
		if object.IsStateAnnotation(key) {
			warning.AddWarning(ctx, "", "the annotation "+key+" is ignored, because only the cluster sets it")
		}
	}
	if live == nil {
		return source.In(view, nil)
	}
	row, err := g.server.cfg.Backend.Store.Unsealed(live.Row)
	if err != nil {
		return nil, err
	}
	old, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	return source.In(view, old)
}

// viewOf returns the view of the object in a result, and passes its warnings on to the client.
func (g *registry) viewOf(ctx context.Context, source *resource.Source, result store.Result) (runtime.Object, error) {
	for _, text := range result.Warnings {
		warning.AddWarning(ctx, "", text)
	}
	encoded, err := object.EncodePlaintext(result.Object)
	if err != nil {
		return nil, err
	}
	row := state.RowOf(encoded)
	row.Version = object.Version(result.Object)
	view, err := source.Out(row)
	if err != nil {
		return nil, err
	}
	if view == nil {
		return nil, fmt.Errorf("%s is not part of %s after the write", row.Key, g.res.GroupResource())
	}
	if u, ok := view.(*unstructured.Unstructured); ok && g.res.Custom != nil {
		if err := g.res.Custom.Convert(ctx, g.res.Kind.GroupVersion().String(), u); err != nil {
			return nil, err
		}
	}
	accessor(view).SetResourceVersion(result.Object.GetResourceVersion()) // empty for a new object in a dry run
	return view, nil
}

// copyField copies a top-level field, if it exists, between two objects of the same type.
func copyField(dst, src runtime.Object, goName, jsonName string) {
	to, unstructured := dst.(runtime.Unstructured)
	if from, ok := src.(runtime.Unstructured); ok && unstructured {
		delete(to.UnstructuredContent(), jsonName)
		if value, ok := from.UnstructuredContent()[jsonName]; ok {
			to.UnstructuredContent()[jsonName] = value
		}
		return
	}
	if f := reflect.ValueOf(dst).Elem().FieldByName(goName); f.IsValid() {
		f.Set(reflect.ValueOf(src).Elem().FieldByName(goName))
	}
}
