package workloads

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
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
func (ru *Rules) absentFeatures(spec *corev1.PodSpec) []string {
	absent := podspec.Unavailable(spec)
	if len(absent) == 0 {
		return nil
	}
	for _, row := range ru.Rows().List(object.KindNode, "", "") {
		offered := extendedResources(row)
		absent = slices.DeleteFunc(absent, func(name string) bool { return offered[name] > 0 })
	}
	return absent
}

// CheckNamedNode rejects a new request for extended resources that the node in spec.nodeName does
// not have. A Pod that names its node bypasses the scheduler, so the units must also be free.
func (ru *Rules) CheckNamedNode(w *request.Write) error {
	template, _ := object.PodTemplateOf(w.Next)
	node := template.Spec.NodeName
	requests := podspec.ExtendedRequests(template.Spec)
	if node == "" || len(requests) == 0 {
		return nil
	}
	if w.Old != nil {
		if old, _ := object.PodTemplateOf(w.Old); old.Spec.NodeName == node && maps.Equal(podspec.ExtendedRequests(old.Spec), requests) {
			return nil
		}
	}
	row, _ := ru.Rows().Get(state.Key{Kind: object.KindNode, Name: node})
	offered := extendedResources(row)
	used := map[string]int64{}
	if w.Kind.Name == object.KindPod {
		for _, row := range ru.Rows().List(object.KindPod, "", object.NodeIndex(node)) {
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
			return reject.WithField(field, reject.Errorf(reject.Invalid, "remove it, or remove the Pod's request for the feature",
				"%s: %s: the node has no %s%s", describe.Key(w.Key), field, name, reject.NothingChanged))
		case requests[name] > free:
			return reject.WithField(field, reject.Errorf(reject.Invalid, "remove it, so that the Pod waits for a node with room",
				"%s: %s: the Pod needs %d %s, but the node has %d free%s", describe.Key(w.Key), field, requests[name], name, free, reject.NothingChanged))
		}
	}
	return nil
}
