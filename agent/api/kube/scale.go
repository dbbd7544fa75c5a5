package kube

import (
	"context"
	"fmt"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/registry/rest"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/skein-dev/skein/agent/api/kube/resource"
)

var scaleKind = autoscalingv1.SchemeGroupVersion.WithKind("Scale")

func scaleResource(parent *resource.Resource) *resource.Resource {
	return &resource.Resource{
		GroupVersionResource: parent.GroupVersionResource, Subresource: "scale", Kind: scaleKind, Namespaced: parent.Namespaced, Listed: parent.Listed,
		New:    func() runtime.Object { return &autoscalingv1.Scale{} },
		Stored: &resource.Stored{Sources: parent.Stored.Sources},
	}
}

// scaleRegistry serves the scale subresource by reading and updating the workload.
type scaleRegistry struct{ parent *registry }

func (scaleRegistry) New() runtime.Object { return &autoscalingv1.Scale{} }

func (s scaleRegistry) Get(ctx context.Context, name string, opt *metav1.GetOptions) (runtime.Object, error) {
	obj, err := s.parent.Get(ctx, name, opt)
	if err != nil {
		return nil, err
	}
	scale, err := scaleOf(obj)
	return scale, s.parent.status(ctx, name, err)
}

func (s scaleRegistry) Update(ctx context.Context, name string, info rest.UpdatedObjectInfo, _ rest.ValidateObjectFunc,
	validate rest.ValidateObjectUpdateFunc, _ bool, opt *metav1.UpdateOptions,
) (runtime.Object, bool, error) {
	obj, _, err := s.parent.Update(ctx, name, scaleUpdate{info, s.parent.res, validate}, rest.ValidateAllObjectFunc, rest.ValidateAllObjectUpdateFunc, false, opt)
	if err != nil {
		return nil, false, err
	}
	scale, err := scaleOf(obj)
	return scale, false, s.parent.status(ctx, name, err)
}

// scaleUpdate turns an update of a Scale into an update of its workload.
type scaleUpdate struct {
	rest.UpdatedObjectInfo
	res      *resource.Resource
	validate rest.ValidateObjectUpdateFunc
}

func (u scaleUpdate) UpdatedObject(ctx context.Context, workload runtime.Object) (runtime.Object, error) {
	old, err := scaleOf(workload)
	if err != nil {
		return nil, err
	}
	// The handler drops the entries of every version that has no mapping.
	entries := accessor(workload).GetManagedFields()
	replicas := fieldpath.MakePathOrDie("spec", "replicas")
	paths := managedfields.ResourcePathMappings{u.res.Kind.GroupVersion().String(): replicas}
	for _, e := range entries {
		paths[e.APIVersion] = replicas
	}
	owners := managedfields.NewScaleHandler(entries, u.res.Kind.GroupVersion(), paths)
	if old.ManagedFields, err = owners.ToSubresource(); err != nil {
		return nil, err
	}
	updated, err := u.UpdatedObjectInfo.UpdatedObject(ctx, old)
	if err != nil {
		return nil, err
	}
	scale, ok := updated.(*autoscalingv1.Scale)
	if !ok {
		return nil, fmt.Errorf("the update of a Scale returned a %T", updated)
	}
	if scale.Spec.Replicas < 0 {
		return nil, apierrors.NewInvalid(scaleKind.GroupKind(), scale.Name,
			field.ErrorList{field.Invalid(field.NewPath("spec", "replicas"), scale.Spec.Replicas, "must be greater than or equal to 0")})
	}
	if err := u.validate(ctx, scale, old); err != nil {
		return nil, err
	}
	out, err := u.withReplicas(workload, scale.Spec.Replicas)
	if err != nil {
		return nil, err
	}
	if entries, err = owners.ToParent(scale.ManagedFields); err != nil {
		return nil, err
	}
	accessor(out).SetManagedFields(entries)
	accessor(out).SetResourceVersion(scale.ResourceVersion)
	return out, nil
}

func (u scaleUpdate) withReplicas(workload runtime.Object, replicas int32) (runtime.Object, error) {
	content, err := runtime.DefaultUnstructuredConverter.ToUnstructured(workload)
	if err != nil {
		return nil, err
	}
	if err := unstructured.SetNestedField(content, int64(replicas), "spec", "replicas"); err != nil {
		return nil, err
	}
	out := u.res.New()
	return out, runtime.DefaultUnstructuredConverter.FromUnstructured(content, out)
}

func scaleOf(workload runtime.Object) (*autoscalingv1.Scale, error) {
	content, err := runtime.DefaultUnstructuredConverter.ToUnstructured(workload)
	if err != nil {
		return nil, err
	}
	var fields struct {
		Spec struct {
			Replicas int32                 `json:"replicas"`
			Selector *metav1.LabelSelector `json:"selector"`
		} `json:"spec"`
		Status struct {
			Replicas int32 `json:"replicas"`
		} `json:"status"`
	}
	var selector labels.Selector
	// The selector of a ReplicationController is a plain set of labels.
	if set, ok, _ := unstructured.NestedStringMap(content, "spec", "selector"); ok {
		selector = labels.SelectorFromSet(set)
	}
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(content, &fields); err != nil {
		return nil, err
	}
	if selector == nil {
		if selector, err = metav1.LabelSelectorAsSelector(fields.Spec.Selector); err != nil {
			return nil, err
		}
	}
	m := accessor(workload)
	scale := &autoscalingv1.Scale{
		ObjectMeta: metav1.ObjectMeta{
			Name: m.GetName(), Namespace: m.GetNamespace(), UID: m.GetUID(), ResourceVersion: m.GetResourceVersion(), CreationTimestamp: m.GetCreationTimestamp(),
		},
		Spec:   autoscalingv1.ScaleSpec{Replicas: fields.Spec.Replicas},
		Status: autoscalingv1.ScaleStatus{Replicas: fields.Status.Replicas, Selector: selector.String()},
	}
	scale.SetGroupVersionKind(scaleKind)
	return scale, nil
}
