package view

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/schema"
)

// removedVersions returns the resources in the API versions that Kubernetes has removed and that
// "skein apply" converts. Helm cannot upgrade or uninstall a release unless discovery lists the
// versions that the release was installed with. Charts choose their versions by discovery, so a
// version is listed only while a release uses it.
func removedVersions(byKind map[string]resource.Resource, releases *helmReleases) []resource.Resource {
	var out []resource.Resource
	for _, kind := range slices.Sorted(maps.Keys(byKind)) {
		for _, version := range manifest.RemovedVersions(kind) {
			r := removedVersion(byKind[kind], version)
			r.ShortNames = nil
			r.Categories = nil
			r.Listed = func() bool { return releases.use(metav1.TypeMeta{APIVersion: version, Kind: kind}) }
			out = append(out, r)
		}
	}
	return out
}

func removedVersion(hub resource.Resource, version string) resource.Resource {
	switch {
	case version == "extensions/v1beta1":
		return movedResource(hub, version)
	case hub.Kind.Kind == object.KindIngress:
		return ingressesV1beta1(hub, version)
	case version == "autoscaling/v2beta1":
		return autoscalersV2beta1(hub, version)
	case version == "policy/v1beta1":
		r := conversion[*policyv1.PodDisruptionBudget, *policyv1.PodDisruptionBudget]{clone[*policyv1.PodDisruptionBudget], fromOldBudget}
		return r.resource(hub, version)
	}
	r := inVersion(hub, version)
	if version == "apps/v1beta1" {
		r.Stored.Default = func(obj runtime.Object) {
			defaultOldWorkload(obj)
			hub.Stored.Default(obj)
		}
	}
	return r
}

// movedResource describes a kind in an API group that it has left. No object exists there. Clients
// take the same name in two groups for two objects, so one that moves a manifest to the new group
// would delete its own object through the old one.
func movedResource(hub resource.Resource, version string) resource.Resource {
	r := inVersion(hub, version)
	moved := fmt.Sprintf("%s has moved from %s to %s; change the apiVersion in the manifest", hub.Kind.Kind, version, hub.Kind.GroupVersion())
	r.New = newObject[placeholder]
	r.NewList = nil
	r.Stored = nil
	r.Computed = &resource.Computed{
		Get: func(_ context.Context, req resource.Request) (runtime.Object, error) {
			err := apierrors.NewNotFound(r.GroupResource(), req.Name)
			err.ErrStatus.Message += ": " + moved
			return nil, err
		},
		Unsupported: moved,
	}
	return r
}

// fromOldBudget removes an empty selector, which matches no Pods in v1beta1 but all Pods in v1.
func fromOldBudget(b *policyv1.PodDisruptionBudget) *policyv1.PodDisruptionBudget {
	b.TypeMeta = metav1.TypeMeta{}
	unsetPointer(&b.Spec.Selector, metav1.LabelSelector{})
	return b
}

// defaultOldWorkload sets the defaults that changed in apps/v1beta2.
func defaultOldWorkload(obj runtime.Object) {
	selectAll := func(selector **metav1.LabelSelector, labels map[string]string) {
		schema.SetDefault(selector, metav1.LabelSelector{MatchLabels: maps.Clone(labels)})
	}
	switch o := obj.(type) {
	case *appsv1.Deployment:
		selectAll(&o.Spec.Selector, o.Spec.Template.Labels)
	case *appsv1.StatefulSet:
		selectAll(&o.Spec.Selector, o.Spec.Template.Labels)
		o.Spec.UpdateStrategy.Type = cmp.Or(o.Spec.UpdateStrategy.Type, appsv1.OnDeleteStatefulSetStrategyType)
	}
}
