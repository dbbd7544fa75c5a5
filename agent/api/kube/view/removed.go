package view

import (
	"cmp"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"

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
			r.ShortNames, r.Categories = nil, nil
			r.Listed = func() bool { return releases.use(metav1.TypeMeta{APIVersion: version, Kind: kind}) }
			out = append(out, r)
		}
	}
	return out
}

func removedVersion(hub resource.Resource, version string) resource.Resource {
	switch {
	case hub.Kind.Kind == object.KindIngress:
		return ingressesV1beta1(hub, version)
	case version == "autoscaling/v2beta1":
		return autoscalersV2beta1(hub, version)
	case version == "policy/v1beta1":
		r := conversion[*policyv1.PodDisruptionBudget, *policyv1.PodDisruptionBudget]{clone[*policyv1.PodDisruptionBudget], fromOldBudget}
		return r.resource(hub, version)
	}
	r := inVersion(hub, version)
	if version == "extensions/v1beta1" || version == "apps/v1beta1" {
		r.Stored.Default = func(obj runtime.Object) {
			defaultOldWorkload(obj, version)
			hub.Stored.Default(obj)
		}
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
func defaultOldWorkload(obj runtime.Object, version string) {
	selectAll := func(selector **metav1.LabelSelector, labels map[string]string) {
		schema.SetDefault(selector, metav1.LabelSelector{MatchLabels: maps.Clone(labels)})
	}
	switch o := obj.(type) {
	case *appsv1.Deployment:
		selectAll(&o.Spec.Selector, o.Spec.Template.Labels)
		if s := &o.Spec.Strategy; version == "extensions/v1beta1" && s.Type != appsv1.RecreateDeploymentStrategyType {
			schema.SetDefault(&s.RollingUpdate, appsv1.RollingUpdateDeployment{})
			schema.SetDefault(&s.RollingUpdate.MaxSurge, intstr.FromInt32(1))
			schema.SetDefault(&s.RollingUpdate.MaxUnavailable, intstr.FromInt32(1))
		}
	case *appsv1.ReplicaSet:
		selectAll(&o.Spec.Selector, o.Spec.Template.Labels)
	case *appsv1.StatefulSet:
		selectAll(&o.Spec.Selector, o.Spec.Template.Labels)
		o.Spec.UpdateStrategy.Type = cmp.Or(o.Spec.UpdateStrategy.Type, appsv1.OnDeleteStatefulSetStrategyType)
	case *appsv1.DaemonSet:
		selectAll(&o.Spec.Selector, o.Spec.Template.Labels)
		o.Spec.UpdateStrategy.Type = cmp.Or(o.Spec.UpdateStrategy.Type, appsv1.OnDeleteDaemonSetStrategyType)
	}
}
