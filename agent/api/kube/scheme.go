package kube

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/consensus/state"
)

const schemeName = "skein"

// metaScheme holds the types that any response may contain.
var metaScheme = sync.OnceValue(func() *runtime.Scheme {
	s := runtime.NewScheme()
	s.AddUnversionedTypes(schema.GroupVersion{Version: "v1"}, &metav1.Status{}, &metav1.WatchEvent{})
	return s
})

// A scheme creates, identifies, defaults and converts the objects of one resource. It replaces
// runtime.Scheme, which derives the kind from the Go type, because one Go type may serve several
// resources.
type scheme struct {
	res                  *resource.Resource
	others               []*resource.Resource // other versions of res
	objectType, listType reflect.Type
}

func newScheme(res *resource.Resource, others []*resource.Resource) *scheme {
	s := &scheme{res: res, others: others, objectType: reflect.TypeOf(res.New())}
	if res.NewList != nil {
		s.listType = reflect.TypeOf(res.NewList())
	}
	return s
}

// New implements runtime.ObjectCreater.
func (s *scheme) New(kind schema.GroupVersionKind) (runtime.Object, error) {
	// Clients still send an Eviction as policy/v1beta1, which has the same fields as policy/v1.
	anyVersion := s.res.Computed != nil && s.res.Subresource != ""
	if kind != s.res.Kind && (!anyVersion || kind.GroupKind() != s.res.Kind.GroupKind()) {
		return nil, runtime.NewNotRegisteredErrForKind(schemeName, kind)
	}
	obj := s.res.New()
	obj.GetObjectKind().SetGroupVersionKind(s.res.Kind)
	return obj, nil
}

// ObjectKinds implements runtime.ObjectTyper.
func (s *scheme) ObjectKinds(obj runtime.Object) (kinds []schema.GroupVersionKind, unversioned bool, err error) {
	switch reflect.TypeOf(obj) {
	case s.objectType:
		return []schema.GroupVersionKind{s.res.Kind}, false, nil
	case s.listType:
		return []schema.GroupVersionKind{s.res.ListKind()}, false, nil
	}
	return metaScheme().ObjectKinds(obj)
}

// Recognizes implements runtime.ObjectTyper.
func (s *scheme) Recognizes(kind schema.GroupVersionKind) bool { return kind == s.res.Kind }

// Default implements runtime.ObjectDefaulter.
func (s *scheme) Default(obj runtime.Object) {
	if stored := s.res.Stored; stored != nil && stored.Default != nil && reflect.TypeOf(obj) == s.objectType {
		stored.Default(obj)
	}
}

// ConvertFieldLabel rejects the fields that a selector may not use.
func (s *scheme) ConvertFieldLabel(_ schema.GroupVersionKind, label, value string) (newLabel, newValue string, err error) {
	stored := s.res.Stored
	if label == "metadata.name" || label == "metadata.namespace" || stored == nil ||
		stored.Fields != nil && stored.Fields(s.res.New()).Has(label) {
		return label, value, nil
	}
	return "", "", fmt.Errorf("field label not supported: %s", label)
}

// Convert copies in to out. Both must have the same type.
func (s *scheme) Convert(in, out, _ any) error {
	if reflect.TypeOf(in) != reflect.TypeOf(out) {
		return fmt.Errorf("cannot convert %T to %T", in, out)
	}
	reflect.ValueOf(out).Elem().Set(reflect.ValueOf(in).Elem())
	return nil
}

// ConvertToVersion returns the object in the target version, with its kind set. The result may be
// in itself. Only the field manager requests other versions, to compare an object with the fields
// that a client of such a version owns.
func (s *scheme) ConvertToVersion(in runtime.Object, target runtime.GroupVersioner) (runtime.Object, error) {
	if reflect.TypeOf(in) == s.listType {
		in.GetObjectKind().SetGroupVersionKind(s.res.ListKind())
		return in, nil
	}
	if u, ok := in.(*unstructured.Unstructured); ok && s.res.Custom != nil {
		return convertCustom(s.res, u, target)
	}
	to := s.res
	if gv, ok := target.(schema.GroupVersion); ok {
		to = s.version(gv)
		if to == nil {
			return nil, runtime.NewNotRegisteredErrForKind(schemeName, gv.WithKind(s.res.Kind.Kind))
		}
	}
	from := s.version(in.GetObjectKind().GroupVersionKind().GroupVersion())
	if from == nil {
		from = s.res
	}
	if u, ok := in.(runtime.Unstructured); ok && reflect.TypeOf(in) != s.objectType {
		in = from.New()
		if err := fromUnstructured(u.UnstructuredContent(), in); err != nil {
			return nil, err
		}
	} else if from != s.res && reflect.TypeOf(in) != reflect.TypeOf(from.New()) {
		from = s.res // a patch has changed the apiVersion field
	}
	if from != to {
		var err error
		if in, err = convert(in, from, to); err != nil {
			return nil, err
		}
	}
	in.GetObjectKind().SetGroupVersionKind(to.Kind)
	return in, nil
}

// isUpstream reports whether t points to one of Kubernetes' own types. Only those support protobuf,
// strategic merge patches and conversion by reflection.
func isUpstream(t reflect.Type) bool {
	pkg := t.Elem().PkgPath()
	return strings.HasPrefix(pkg, "k8s.io/api/") || strings.HasPrefix(pkg, "k8s.io/metrics/") || strings.HasPrefix(pkg, "k8s.io/apiextensions-apiserver/") ||
		strings.HasPrefix(pkg, "k8s.io/kube-aggregator/")
}

func fromUnstructured(content map[string]any, into runtime.Object) error {
	if isUpstream(reflect.TypeOf(into)) {
		return runtime.DefaultUnstructuredConverter.FromUnstructured(content, into)
	}
	data, err := json.Marshal(content)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, into)
}

func (s *scheme) version(gv schema.GroupVersion) *resource.Resource {
	if gv == s.res.Kind.GroupVersion() {
		return s.res
	}
	for _, other := range s.others {
		if gv == other.Kind.GroupVersion() {
			return other
		}
	}
	return nil
}

// convert converts between two views of the same rows, by way of the stored form.
func convert(in runtime.Object, from, to *resource.Resource) (runtime.Object, error) {
	in = in.DeepCopyObject()
	if reflect.TypeOf(in) == reflect.TypeOf(to.New()) {
		return in, nil
	}
	source := from.Stored.Sources[0]
	if source.In == nil {
		return nil, runtime.NewNotRegisteredErrForKind(schemeName, to.Kind)
	}
	stored, err := source.In(in, nil)
	if err != nil {
		return nil, err
	}
	body, err := json.Marshal(stored)
	if err != nil {
		return nil, err
	}
	out, err := to.Stored.Sources[0].Out(&state.Row{Key: state.Key{Kind: source.Kind, Namespace: stored.GetNamespace(), Name: stored.GetName()}, Body: body})
	if err == nil && out == nil {
		err = errors.New("the object does not exist in " + to.Kind.GroupVersion().String())
	}
	if err != nil {
		return nil, err
	}
	accessor(out).SetResourceVersion(stored.GetResourceVersion())
	return out, nil
}
