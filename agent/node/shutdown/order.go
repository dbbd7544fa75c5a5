// Package shutdown plans how a node stops its Pods before the host shuts down, and defines the
// request with which "skeind handover" asks the local agent to do so.
package shutdown

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/scheduling"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

// annotationDependsOn lists the services that a Compose service depends on, as in
// "cache,db:restart". It is set on the workload, and not on its Pods.
const annotationDependsOn = "compose.skein.dev/depends-on"

// Dependents maps a Compose service to the services that depend on it. A service is identified by
// its namespace and its app label, as "NAMESPACE/APP".
type Dependents map[string][]string

// Add records the dependencies of a workload.
func (d Dependents) Add(workload *metav1.ObjectMeta) {
	if workload.Labels["app"] == "" {
		return
	}
	for _, e := range depgraph.Parse(workload.Annotations[annotationDependsOn]) {
		key := workload.Namespace + "/" + e.On
		d[key] = append(d[key], service(workload))
	}
}

func service(meta *metav1.ObjectMeta) string { return meta.Namespace + "/" + meta.Labels["app"] }

// The earliest stage in which a Pod stops. Kubernetes workloads do not declare their dependencies,
// but Pods without data usually depend on Pods with data, and both depend on the node's daemons.
const (
	stageStateless = 0
	stageStateful  = 1
	stageDaemon    = 1 << 20 // after any chain of dependencies
)

func earliestStage(pod *corev1.Pod) int {
	switch {
	case object.OnDrain(pod) == kind.DrainLeaves, scheduling.System[pod.Spec.PriorityClassName] > 0:
		return stageDaemon
	case len(podspec.Claims(&pod.Spec)) > 0, core.HasData(&pod.Spec):
		return stageStateful
	}
	return stageStateless
}

// Stages groups Pods in the order in which they stop. The Pods of one stage stop concurrently. A Pod
// stops after all Pods that depend on it, also through services that run on other nodes.
func Stages(pods []*corev1.Pod, dependents Dependents) [][]*corev1.Pod {
	earliest := map[string]int{}
	for _, pod := range pods {
		key := service(&pod.ObjectMeta)
		earliest[key] = max(earliest[key], earliestStage(pod))
	}
	known := map[string]int{}
	var afterDependents func(key string) int
	afterDependents = func(key string) int {
		if stage, ok := known[key]; ok {
			return stage
		}
		known[key] = 0 // breaks cycles
		stage := 0
		for _, other := range dependents[key] {
			stage = max(stage, max(earliest[other], afterDependents(other))+1)
		}
		known[key] = stage
		return stage
	}
	byStage := map[int][]*corev1.Pod{}
	for _, pod := range pods {
		stage := max(earliestStage(pod), afterDependents(service(&pod.ObjectMeta)))
		byStage[stage] = append(byStage[stage], pod)
	}
	var out [][]*corev1.Pod
	for _, stage := range slices.Sorted(maps.Keys(byStage)) {
		out = append(out, byStage[stage])
	}
	return out
}

// Share returns how much of the remaining time the next stage may use. later holds the longest grace
// period of each later stage. Those stages keep their grace periods if there is enough time, and
// otherwise an equal share, so a Pod that ignores its stop signal cannot use up a database's time.
func Share(remaining time.Duration, later []time.Duration) time.Duration {
	spare := remaining
	for _, grace := range later {
		spare -= min(grace, remaining)
	}
	return max(spare, remaining/time.Duration(len(later)+1))
}
