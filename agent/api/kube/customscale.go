package kube

import (
	"errors"
	"math"
	"strings"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/skein-dev/skein/agent/api/kube/resource"
)

// unsetReplicas is the count in the Scale of a custom object that has none. It tells a patch that
// sets the count to 0 from one that does not set it.
const unsetReplicas = math.MinInt32

// customScale returns the scale subresource of a custom resource that has one.
func customScale(res *resource.Resource) *apiextensionsv1.CustomResourceSubresourceScale {
	return res.Custom.Subresources[res.Kind.GroupVersion().String()].Scale
}

// splitPath returns the names in a path such as ".spec.replicas".
func splitPath(path string) []string { return strings.Split(strings.TrimPrefix(path, "."), ".") }

func customReplicasPaths(res *resource.Resource) managedfields.ResourcePathMappings {
	paths := managedfields.ResourcePathMappings{}
	for apiVersion, subresources := range res.Custom.Subresources {
		var path fieldpath.Path
		if subresources.Scale != nil {
			for _, name := range splitPath(subresources.Scale.SpecReplicasPath) {
				path = append(path, fieldpath.PathElement{FieldName: &name})
			}
		}
		paths[apiVersion] = path
	}
	return paths
}

func scaleOfCustom(paths *apiextensionsv1.CustomResourceSubresourceScale, obj *unstructured.Unstructured) (*autoscalingv1.Scale, error) {
	desired, found, specErr := unstructured.NestedInt64(obj.Object, splitPath(paths.SpecReplicasPath)...)
	if !found {
		desired = unsetReplicas
	}
	current, _, statusErr := unstructured.NestedInt64(obj.Object, splitPath(paths.StatusReplicasPath)...)
	var (
		selector    string
		selectorErr error
	)
	if path := paths.LabelSelectorPath; path != nil && *path != "" {
		selector, _, selectorErr = unstructured.NestedString(obj.Object, splitPath(*path)...)
	}
	if err := errors.Join(specErr, statusErr, selectorErr); err != nil {
		return nil, apierrors.NewInternalError(err)
	}
	return newScale(obj, int32(desired), int32(current), selector), nil
}
