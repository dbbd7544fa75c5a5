package projectop

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// Covers reports whether a change of an object in the project's namespace could affect the operation's
// result. Autoscalers are not covered, because they scale nothing during a trial.
func (op *Operation) Covers(store *state.Store, obj object.Object) bool {
	switch key := object.KeyOf(obj); key.Kind {
	case object.KindService, object.KindIngress, object.KindNetworkPolicy, object.KindEndpoints, object.KindEndpointSlice:
		return true // with any labels, they decide what the services and the checks of a trial reach
	case object.KindPersistentVolumeClaim:
		return IsMember(obj) || op.HasClaim(key.Name)
	case object.KindConfigMap, object.KindSecret:
		return IsMember(obj) || isExternalConfig(store, key)
	case object.KindPod:
		return IsMember(obj) || hasMemberOwner(store, obj.(*corev1.Pod))
	}

	template, isWorkload := object.PodTemplateOf(obj)
	if !isWorkload {
		return false
	}
	return IsMember(obj) || release.InProject(op.Project, template.Meta.Labels)
}

func hasMemberOwner(store *state.Store, pod *corev1.Pod) bool {
	kind, name := object.WorkloadOf(pod)
	row, ok := store.Get(state.Key{Kind: kind, Namespace: pod.Namespace, Name: name})
	if !ok {
		return false
	}
	owner, err := object.Meta(row)
	return err == nil && IsMember(owner)
}

// isExternalConfig reports whether a ConfigMap or a Secret exists, and one of the project's workloads
// refers to it. A missing one may be created, because the earlier version may need it to start.
func isExternalConfig(store *state.Store, key state.Key) (used bool) {
	if _, exists := store.Get(key); !exists {
		return false
	}

	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil || !kind.Manifest {
			continue
		}
		for _, row := range store.List(kind.Name, key.Namespace, object.LabelIndex(release.LabelProject, key.Namespace)) {
			workload, err := object.DecodeAny(row)
			if err != nil {
				continue // its controller reports the error
			}
			template, _ := object.PodTemplateOf(workload)
			podspec.EachConfig(template.Spec, func(kind string, name *string, _ *bool) {
				if kind == key.Kind && *name == key.Name {
					used = true
				}
			})
		}
	}
	return used
}
