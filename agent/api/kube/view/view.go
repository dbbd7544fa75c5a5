// Package view presents skein's stored objects as the resources of the Kubernetes API.
//
// A stored object differs from what Kubernetes would return: it has other defaults, its Pods are
// owned by Revisions, and some conditions have other reasons. Stored objects cannot change, because
// a Revision is named after the hash of its template. The views therefore add Kubernetes' defaults,
// reasons and owners when an object is read, and remove them when it is written.
//
// A stored object also has labels and annotations that skein has added. A view omits them, and a
// write keeps them.
//
// Two invariants hold for every writable resource:
//
//   - Writing back an unmodified view yields the stored object. The same is true for each
//     unmodified part of a view, so a client never replaces Pods by accident.
//   - The view of a written object is that object with Kubernetes' defaults.
package view

import (
	"slices"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// Config gives the views access to the cluster. It is only used to read Helm releases that have
// removed API versions. With the zero value, discovery lists no such version.
type Config struct {
	// Secrets returns the rows of all Secrets.
	Secrets func() []*state.Row
	// Decrypt returns the row of a Secret with plaintext values.
	Decrypt func(*state.Row) (*state.Row, error)
}

// Resources returns the resources of all stored kinds that are not internal. Within an API group,
// the preferred version comes first.
func Resources(cfg Config) []resource.Resource {
	var out []resource.Resource
	byKind := map[string]resource.Resource{}
	for _, k := range object.Kinds() {
		byKind[k.Name] = describe(&k)
		out = append(out, byKind[k.Name])
	}
	out = append(out, eventsV1(byKind[object.KindEvent]), autoscalersV1(byKind[object.KindHorizontalPodAutoscaler]))
	return append(out, removedVersions(byKind, &helmReleases{Config: cfg})...)
}

// These lists give the kinds the same traits as in Kubernetes.
var (
	categoryAll = []string{
		object.KindPod, object.KindReplicationController, object.KindService, object.KindDaemonSet, object.KindDeployment,
		object.KindReplicaSet, object.KindStatefulSet, object.KindHorizontalPodAutoscaler, object.KindCronJob, object.KindJob,
	}
	createOnUpdate = []string{
		object.KindService, object.KindEndpoints, object.KindEvent, object.KindLimitRange, object.KindLease, object.KindRuntimeClass,
		object.KindRole, object.KindClusterRole, object.KindRoleBinding, object.KindClusterRoleBinding,
	}
	requireVersion = []string{object.KindLease, object.KindPodDisruptionBudget, object.KindCustomResourceDefinition, object.KindRuntimeClass}
	noGeneration   = []string{
		object.KindConfigMap, object.KindSecret, object.KindService, object.KindEndpoints, object.KindServiceAccount,
		object.KindNamespace, object.KindNode, object.KindEvent, object.KindLease, object.KindHorizontalPodAutoscaler,
		object.KindPersistentVolume, object.KindPersistentVolumeClaim, object.KindStorageClass, object.KindResourceQuota, object.KindLimitRange,
		object.KindRuntimeClass, object.KindControllerRevision,
		object.KindRole, object.KindClusterRole, object.KindRoleBinding, object.KindClusterRoleBinding,
	}
)

// hideGeneration removes the generation from the views of a source. skein counts generations for
// every kind, but Kubernetes only for some.
func hideGeneration(s *resource.Source) {
	out := s.Out
	in := s.In
	s.Out = func(row *state.Row) (runtime.Object, error) {
		view, err := out(row)
		if err == nil {
			view.(object.Object).SetGeneration(0)
		}
		return view, err
	}
	s.In = func(view runtime.Object, old object.Object) (object.Object, error) {
		if old != nil {
			view = view.DeepCopyObject()
			view.(object.Object).SetGeneration(old.GetGeneration())
		}
		return in(view, old)
	}
}

// describe returns the resource of a kind in its stored version.
func describe(k *object.Kind) resource.Resource {
	m := mappingOf(k.Name)
	source := resource.Source{Kind: k.Name, Out: m.read, Index: resource.Indexes(k.Name, m.addedLabels...)}
	if k.Fields != nil || k.Name == object.KindEvent {
		source.In = m.write
	}
	if slices.Contains(noGeneration, k.Name) {
		hideGeneration(&source)
	}
	var derived []resource.Source
	switch k.Name {
	case object.KindReplicaSet:
		derived = append(derived, resource.Source{Kind: object.KindRevision, Out: replicaSetOf, Index: resource.Indexes(object.KindRevision)})
	case object.KindControllerRevision:
		derived = append(derived, resource.Source{Kind: object.KindRevision, Out: controllerRevisionOf})
	case object.KindEndpoints:
		derived = append(derived, resource.Source{Kind: object.KindServiceEndpoints, Out: endpointsOf, Index: resource.Indexes(object.KindServiceEndpoints)})
	case object.KindPriorityClass:
		source.Builtin = object.SystemPriorityClasses
	}
	_, hasStatus := k.Type.FieldByName("Status")
	gvk := schema.FromAPIVersionAndKind(k.APIVersion, k.Name)
	r := resource.Resource{
		GroupVersionResource: gvk.GroupVersion().WithResource(k.Plural), Kind: gvk, Namespaced: k.Namespaced,
		New: func() runtime.Object { return k.New().(runtime.Object) }, NewList: lists[k.Name],
		Stored: &resource.Stored{
			Sources: append([]resource.Source{source}, derived...),
			Default: m.setDefaults, Fields: selectableFields[k.Name], Table: tableOf(k),
			Status: hasStatus && source.In != nil, Scale: k.Scale != nil,
			CreateOnUpdate: slices.Contains(createOnUpdate, k.Name), RequireVersion: slices.Contains(requireVersion, k.Name),
		},
	}
	if k.Short != "" && k.Name != object.KindTLSCertificate { // users of cert-manager expect "cert" to mean its kind
		r.ShortNames = []string{k.Short}
	}
	if slices.Contains(categoryAll, k.Name) {
		r.Categories = []string{"all"}
	}
	if k.Name == object.KindAPIService {
		r.Categories = []string{"api-extensions"}
	}
	if k.Name == object.KindCustomResourceDefinition {
		r.ShortNames = []string{"crd", "crds"}
		r.Categories = []string{"api-extensions"}
	}
	return r
}
