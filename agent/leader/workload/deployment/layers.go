package deployment

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// The Pods of a Compose service pass on the files that they write outside their mounts. Those stay on
// their node, in a writable layer.

func (e *rollout) keepsLayers() bool {
	return release.IsService(e.d.Namespace, &e.d.Spec.Template.ObjectMeta)
}

// assignLayerOwner names the layers that a new Pod may take. A Pod that starts beside its predecessor
// cannot have that one's layer, and must not get an older one instead.
func (e *rollout) assignLayerOwner(pod *corev1.Pod) {
	if !e.keepsLayers() {
		return
	}

	owner := e.d.UID
	if e.strategy.surge > 0 {
		owner = pod.UID
	}
	pod.Annotations[mountopts.AnnotationLayerOwner] = string(owner)
}

// podsPerNode counts the active Pods.
func (e *rollout) podsPerNode() (counts map[string]int, total int) {
	counts = map[string]int{}
	for _, rev := range e.revisions {
		for _, p := range e.Cache.ByOwner[rev.uid] {
			if p.Active() && p.Node != "" && !e.without[p.Key] {
				counts[p.Node]++
				total++
			}
		}
	}
	return counts, total
}

// rememberLayers notes where the replicas run, whenever all of them do.
func (e *rollout) rememberLayers() {
	if !e.keepsLayers() {
		return
	}
	counts, total := e.podsPerNode()
	if total > 0 && total >= e.strategy.replicas {
		e.layerNodes[e.row.UID] = counts
	}
}

// freeLayers returns a node for each layer that no Pod has. A new image takes none.
func (e *rollout) freeLayers() (nodes []string) {
	if !e.keepsLayers() || e.pulled[e.row.UID] != nil {
		return nil
	}

	layers := e.layerNodes[e.row.UID]
	record, _ := object.DockerProjectOf(e.Store, e.d.Namespace) // the node reports the error
	if record != nil && record.Phase == dockerproject.InStarting {
		layers = map[string]int{record.Node: e.strategy.replicas}
	}

	counts, _ := e.podsPerNode()
	for _, node := range slices.Sorted(maps.Keys(layers)) {
		nodes = append(nodes, slices.Repeat([]string{node}, max(layers[node]-counts[node], 0))...)
	}
	return nodes
}

// steerToLayer pins a request to the first of the nodes that accepts it, and returns the other nodes. A Pod
// with claims goes where those are.
func (e *rollout) steerToLayer(request scheduling.Pod, nodes []string) (_ scheduling.Pod, rest []string) {
	if request.Shape.Pin != "" || len(request.Shape.Claims) > 0 {
		return request, nodes
	}

	for i, node := range nodes {
		if pinned := cache.Pinned(request, node); e.Cache.View.Refuse(pinned) == nil {
			return pinned, nodes[i+1:]
		}
	}
	return request, nil
}
