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
	scale, err := scaleOf(s.parent.res, obj)
	if err == nil && scale.Spec.Replicas == unsetReplicas {
		err = apierrors.NewInternalError(fmt.Errorf("the spec replicas field %q does not exist", customScale(s.parent.res).SpecReplicasPath))
	}
	return scale, s.parent.status(ctx, name, err)
}

func (s scaleRegistry) Update(ctx context.Context, name string, info rest.UpdatedObjectInfo, _ rest.ValidateObjectFunc,
	validate rest.ValidateObjectUpdateFunc, _ bool, opt *metav1.UpdateOptions,
) (runtime.Object, bool, error) {
	obj, _, err := s.parent.Update(ctx, name, scaleUpdate{info, s.parent.res, validate}, rest.ValidateAllObjectFunc, rest.ValidateAllObjectUpdateFunc, false, opt)
	if err != nil {
		return nil, false, err
	}
	scale, err := scaleOf(s.parent.res, obj)
	return scale, false, s.parent.status(ctx, name, err)
}

// scaleUpdate turns an update of a Scale into an update of its workload.
type scaleUpdate struct {
	rest.UpdatedObjectInfo
	res      *resource.Resource
	validate rest.ValidateObjectUpdateFunc
}

func (u scaleUpdate) UpdatedObject(ctx context.Context, workload runtime.Object) (runtime.Object, error) {
	old, err := scaleOf(u.res, workload)
	if err != nil {
		return nil, err
	}
	entries := accessor(workload).GetManagedFields()
	owners := managedfields.NewScaleHandler(entries, u.res.Kind.GroupVersion(), replicasPaths(u.res, entries))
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
	if scale.Spec.Replicas == unsetReplicas && u.res.Custom != nil {
		return nil, apierrors.NewBadRequest(fmt.Sprintf("the spec replicas field %q cannot be empty", customScale(u.res).SpecReplicasPath))
	}
	if scale.Spec.Replicas < 0 {
		return nil, apierrors.NewInvalid(scaleKind.GroupKind(), scale.Name,
			field.ErrorList{field.Invalid(field.NewPath("spec", "replicas"), scale.Spec.Replicas, "must be greater than or equal to 0")})
	}
	old.Spec.Replicas = max(old.Spec.Replicas, 0)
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
	if scale.ResourceVersion != "" { // otherwise the update is unconditional
		accessor(out).SetResourceVersion(scale.ResourceVersion)
	}
	return out, nil
}

// replicasPaths returns the path of the replica count in each version. The handler drops the
// entries of every version that is missing from the result.
func replicasPaths(res *resource.Resource, entries []metav1.ManagedFieldsEntry) managedfields.ResourcePathMappings {
	if res.Custom != nil {
		return customReplicasPaths(res)
	}
	replicas := fieldpath.MakePathOrDie("spec", "replicas")
	paths := managedfields.ResourcePathMappings{res.Kind.GroupVersion().String(): replicas}
	for _, e := range entries {
		paths[e.APIVersion] = replicas
	}
	return paths
}

func (u scaleUpdate) withReplicas(workload runtime.Object, replicas int32) (runtime.Object, error) {
	if obj, ok := workload.(*unstructured.Unstructured); ok {
		return obj, unstructured.SetNestedField(obj.Object, int64(replicas), splitPath(customScale(u.res).SpecReplicasPath)...)
	}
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

func scaleOf(res *resource.Resource, workload runtime.Object) (*autoscalingv1.Scale, error) {
	if obj, ok := workload.(*unstructured.Unstructured); ok {
		return scaleOfCustom(customScale(res), obj)
	}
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
	return newScale(accessor(workload), fields.Spec.Replicas, fields.Status.Replicas, selector.String()), nil
}

func newScale(m metav1.Object, desired, current int32, selector string) *autoscalingv1.Scale {
	scale := &autoscalingv1.Scale{
		ObjectMeta: metav1.ObjectMeta{
			Name: m.GetName(), Namespace: m.GetNamespace(), UID: m.GetUID(), ResourceVersion: m.GetResourceVersion(), CreationTimestamp: m.GetCreationTimestamp(),
		},
		Spec:   autoscalingv1.ScaleSpec{Replicas: desired},
		Status: autoscalingv1.ScaleStatus{Replicas: current, Selector: selector},
	}
	scale.SetGroupVersionKind(scaleKind)
	return scale
}
