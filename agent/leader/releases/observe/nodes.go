package observe

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// A NodeWatch follows the nodes that run a project.
type NodeWatch struct {
	Disturbance string // how one of them has failed

	observer *Observer
	boots    map[string]string // boot IDs by node
}

// WatchNodes returns a NodeWatch that has seen no node yet.
func (o *Observer) WatchNodes() *NodeWatch {
	return &NodeWatch{observer: o, boots: map[string]string{}}
}

// Check notices when a node that has run one of the project's Pods fails or reboots.
func (w *NodeWatch) Check() error {
	names := slices.Sorted(maps.Keys(w.boots))
	for _, pod := range w.observer.ProjectPods(w.observer.namespace) {
		if pod.Node != "" && !pod.Deleting && !slices.Contains(names, pod.Node) {
			names = append(names, pod.Node)
		}
	}

	for _, name := range names {
		obj, err := w.observer.Get(state.Key{Kind: object.KindNode, Name: name})
		if err != nil {
			return err
		}
		node, exists := obj.(*corev1.Node)
		if !exists || !w.isReady(name) {
			w.Disturbance = "node " + name + " failed during the trial"
			continue
		}

		boot := node.Status.NodeInfo.BootID
		if earlier, known := w.boots[name]; known && earlier != boot {
			w.Disturbance = "node " + name + " rebooted during the trial"
		}
		w.boots[name] = boot
	}
	return nil
}

func (w *NodeWatch) isReady(name string) bool {
	w.observer.term.Cache.Lock()
	defer w.observer.term.Cache.Unlock()
	node := w.observer.term.Cache.Nodes[name]
	return node != nil && node.Ready == corev1.ConditionTrue && !node.GoingDown()
}
