package kube

import (
	"context"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/apiserver/pkg/warning"

	"github.com/skein-dev/skein/agent/api/kube/reader"
	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
)

// A pruningDecoder decodes custom objects. If it is strict, it reports the fields that it prunes,
// and the handler turns them into warnings or an error.
type pruningDecoder struct {
	runtime.Decoder
	res    *resource.Resource
	strict bool
}

func (d pruningDecoder) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	obj, kind, err := d.Decoder.Decode(data, defaults, into)
	var problems []error
	if strict, ok := runtime.AsStrictDecodingError(err); ok && obj != nil {
		problems = slices.Clone(strict.Errors())
	} else if err != nil {
		return nil, kind, err
	}
	// prepareCustom rejects an object of another kind.
	if u, ok := obj.(*unstructured.Unstructured); ok && u.GroupVersionKind() == d.res.Kind {
		unknown, err := d.res.Custom.Prune(u)
		if err != nil {
			return nil, kind, err
		}
		for _, path := range unknown {
			problems = append(problems, fmt.Errorf("unknown field %q", path))
		}
	}
	if d.strict && len(problems) > 0 {
		return obj, kind, runtime.NewStrictDecodingError(problems)
	}
	return obj, kind, nil
}

// convertCustom implements ConvertToVersion for a custom object.
func convertCustom(res *resource.Resource, obj *unstructured.Unstructured, target runtime.GroupVersioner) (runtime.Object, error) {
	from := obj.GroupVersionKind()
	to, ok := target.KindForGroupVersionKinds([]schema.GroupVersionKind{from})
	apiVersion := to.GroupVersion().String()
	switch {
	case ok && from == to:
		return obj, nil
	case !ok || res.Custom.Subresources[apiVersion] == nil || res.Custom.Subresources[obj.GetAPIVersion()] == nil:
		// The field manager drops the entries of a version that no longer exists.
		return nil, runtime.NewNotRegisteredErrForKind(schemeName, to)
	}
	obj = obj.DeepCopy()
	if obj.Object["metadata"] == nil { // the field manager's placeholder for a new object
		obj.SetAPIVersion(apiVersion)
		return obj, nil
	}
	// The interface has no context. The conversion has its own time limit.
	return obj, res.Custom.Convert(context.Background(), apiVersion, obj)
}

// prepareCustom returns the stored form of a custom object. It applies the schema again, because
// mutating webhooks may have added unknown fields. live is nil for a new object.
func (g *registry) prepareCustom(ctx context.Context, obj runtime.Object, live *reader.Found, validate rest.ValidateObjectFunc) (object.Object, error) {
	next, ok := obj.(*unstructured.Unstructured)
	if !ok {
		return nil, fmt.Errorf("a request for %s has a %T", g.res.GroupResource(), obj)
	}
	if want := g.res.Kind.GroupVersion().String(); next.GetAPIVersion() != want {
		return nil, apierrors.NewInvalid(g.res.Kind.GroupKind(), next.GetName(),
			field.ErrorList{field.Invalid(field.NewPath("apiVersion"), next.GetAPIVersion(), "must be "+want)})
	}
	req := crd.Request{
		Object: next, Subresource: g.subresource,
		Admit: func(ctx context.Context, final *unstructured.Unstructured) error { return validate(ctx, final) },
	}
	if live != nil {
		req.Old, _ = live.Object.(*unstructured.Unstructured)
	}
	prepared, err := g.res.Custom.Prepare(ctx, req)
	if err != nil {
		return nil, err
	}
	for _, text := range prepared.Warnings {
		warning.AddWarning(ctx, "", text)
	}
	return prepared.Stored, nil
}
