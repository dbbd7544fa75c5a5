package store

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
)

// extendedResources returns the extended resources of the Node in a row, which may be nil.
func extendedResources(row *state.Row) map[string]int64 {
	if row == nil {
		return nil
	}
	node, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nil // the leader reports the row
	}
	return podspec.ExtendedOf(node.Status.Allocatable)
}

// absentFeatures returns the devices and volume types that a Pod spec requests but no node has.
func (s *Store) absentFeatures(spec *corev1.PodSpec) []string {
	absent := podspec.Unavailable(spec)
	if len(absent) == 0 {
		return nil
	}
	for _, row := range s.state().List(object.KindNode, "", "") {
		offered := extendedResources(row)
		absent = slices.DeleteFunc(absent, func(name string) bool { return offered[name] > 0 })
	}
	return absent
}

// checkNamedNode rejects a new request for extended resources that the node in spec.nodeName does
// not have. A Pod that names its node bypasses the scheduler, so the units must also be free.
func (s *Store) checkNamedNode(w *write) error {
	template, _ := object.PodTemplateOf(w.next)
	node := template.Spec.NodeName
	requests := podspec.ExtendedRequests(template.Spec)
	if node == "" || len(requests) == 0 {
		return nil
	}
	if w.old != nil {
		if old, _ := object.PodTemplateOf(w.old); old.Spec.NodeName == node && maps.Equal(podspec.ExtendedRequests(old.Spec), requests) {
			return nil
		}
	}
	row, _ := s.state().Get(state.Key{Kind: object.KindNode, Name: node})
	offered := extendedResources(row)
	used := map[string]int64{}
	if w.kind.Name == object.KindPod {
		for _, row := range s.state().List(object.KindPod, "", object.NodeIndex(node)) {
			if other, err := object.Decode[corev1.Pod](row); err == nil && !core.PodFinished(other) {
				for name, n := range podspec.ExtendedRequests(&other.Spec) {
					used[name] += n
				}
			}
		}
	}
	field := schema.Dotted(template.Path, "spec.nodeName")
	for _, name := range slices.Sorted(maps.Keys(requests)) {
		switch free := max(offered[name]-used[name], 0); {
		case offered[name] == 0:
			return withField(field, errorf(Invalid, "remove it, or remove the Pod's request for the feature",
				"%s: %s: the node has no %s%s", describeKey(w.Key), field, name, nothingChanged))
		case requests[name] > free:
			return withField(field, errorf(Invalid, "remove it, so that the Pod waits for a node with room",
				"%s: %s: the Pod needs %d %s, but the node has %d free%s", describeKey(w.Key), field, requests[name], name, free, nothingChanged))
		}
	}
	return nil
}
