package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	v1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/utils/ptr"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// params returns the parameter objects of a binding for a request. A policy without parameters is
// evaluated once, so it gets a single nil.
func (a *Admitter) params(ctx context.Context, b *binding, r *request) ([]runtime.Object, error) {
	paramKind := b.policy.Spec.ParamKind
	ref := b.Spec.ParamRef
	if paramKind == nil {
		return []runtime.Object{nil}, nil
	}
	kind := schema.FromAPIVersionAndKind(paramKind.APIVersion, paramKind.Kind)
	stored, namespaced, known := a.cfg.Views.StoredKind(kind)
	switch {
	case !known:
		return nil, fmt.Errorf("failed to find resource referenced by paramKind: '%s'", kind)
	case ref == nil:
		return []runtime.Object{nil}, nil
	case (ref.Name == "") == (ref.Selector == nil): // an earlier release stored the binding
		return nil, errors.New("paramRef must have exactly one of name and selector")
	case !namespaced && ref.Namespace != "":
		return nil, errors.New("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")
	}
	key := state.Key{Kind: stored, Name: ref.Name}
	if namespaced {
		key.Namespace = cmp.Or(ref.Namespace, r.GetNamespace())
		if key.Namespace == "" {
			return nil, errors.New("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources")
		}
	}
	selector := labels.Everything()
	if ref.Selector != nil {
		selector = selectorOf(ref.Selector)
	}
	out, err := a.find(ctx, r, kind, key, selector)
	if err == nil && len(out) == 0 && ptr.Deref(ref.ParameterNotFoundAction, "") == v1.DenyAction {
		err = errors.New("no params found for policy binding with `Deny` parameterNotFoundAction")
	}
	return out, err
}

// find returns the views of the objects that have the key and match the selector. A key without a
// name covers its namespace. The result includes the objects that are created together with r.
func (a *Admitter) find(ctx context.Context, r *request, kind schema.GroupVersionKind, key state.Key, selector labels.Selector) (out []runtime.Object, err error) {
	s := a.cfg.Client.cfg.State()
	var rows []*state.Row
	if key.Name == "" {
		rows = s.List(key.Kind, key.Namespace, "")
	} else if row, ok := s.Get(key); ok {
		rows = append(rows, row)
	}
	add := func(view runtime.Object) {
		if m, ok := view.(metav1.Object); ok && selector.Matches(labels.Set(m.GetLabels())) {
			view.GetObjectKind().SetGroupVersionKind(kind)
			out = append(out, view)
		}
	}
	for _, row := range rows {
		if row, err = a.cfg.Unsealed(row); err != nil {
			return nil, err
		}
		view, err := a.cfg.Views.Read(ctx, row, kind)
		if err != nil {
			return nil, err
		}
		add(view)
	}
	for i := range r.manifests {
		m := &r.manifests[i]
		k := m.Key()
		if k.Kind != key.Kind || k.Namespace != key.Namespace || key.Name != "" && k.Name != key.Name {
			continue
		}
		if _, exists := s.Get(k); exists {
			continue
		}
		if m.Untyped() {
			add(m.Desired().DeepCopy())
			continue
		}
		view, err := a.cfg.Views.View(m.Object)
		if err != nil {
			return nil, err
		}
		add(view)
	}
	return out, nil
}

func isNamespace(r *request) bool {
	return r.GetResource().GroupResource() == corev1.Resource("namespaces")
}

// namespaceOf returns the namespace of a request's object, or nil if the object has none.
func (a *Admitter) namespaceOf(ctx context.Context, r *request) (*corev1.Namespace, error) {
	name := r.GetNamespace()
	if name == "" || isNamespace(r) {
		return nil, nil
	}
	found, err := a.find(ctx, r, corev1.SchemeGroupVersion.WithKind(object.KindNamespace), state.Key{Kind: object.KindNamespace, Name: name}, labels.Everything())
	if err != nil {
		return nil, fmt.Errorf("read namespace %s: %w", name, err)
	}
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}} // a later step refuses a missing one
	if len(found) > 0 {
		ns = found[0].(*corev1.Namespace)
	}
	ns.Labels = labels.Merge(labels.Merge(ns.Labels, r.namespaceLabels), labels.Set{corev1.LabelMetadataName: name})
	return ns, nil
}
