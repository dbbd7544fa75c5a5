package streaming

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// replacingKinds returns the kinds that replace their Pods. A CronJob does not: its Jobs do.
func replacingKinds() (names []string) {
	for _, k := range object.Kinds() {
		isWorkload := k.PodTemplate != nil && k.Name != object.KindPod && k.Name != object.KindRevision
		if isWorkload && k.Runs == nil {
			names = append(names, k.Name)
		}
	}
	return names
}

// awaitsPods reports whether a request follows a workload that may start another Pod.
func (s *Server) awaitsPods(req *skeinv1.LogsRequest) bool {
	if !req.GetFollow() || req.GetPrevious() {
		return false
	}
	if len(req.GetObjects()) > 0 {
		return slices.ContainsFunc(req.GetObjects(), s.mayGetPods)
	}

	match, err := object.MatchLabels(req.GetLabelSelector())
	return err == nil && s.hasActiveWorkload(backend.NamespaceOrDefault(req.GetNamespace()), "", match)
}

// mayGetPods reports whether an object is, owns or selects a workload that may start another Pod.
func (s *Server) mayGetPods(ref *skeinv1.ObjectRef) bool {
	if ref.GetKind() == "" {
		return false // a Pod
	}
	row, kind, err := s.Row(ref)
	if err != nil {
		return false
	}

	anyLabels := func(map[string]string) bool { return true }
	switch {
	case slices.Contains(replacingKinds(), kind.Name):
		return isActiveWorkload(row, anyLabels)
	case kind.Name == object.KindService:
		svc, err := object.Decode[corev1.Service](row)
		return err == nil && s.hasActiveWorkload(svc.Namespace, "", func(labels map[string]string) bool { return networking.Selects(svc, labels) })
	}
	return s.hasActiveWorkload(row.Key.Namespace, object.OwnerIndex(row.UID), anyLabels)
}

func (s *Server) hasActiveWorkload(namespace, index string, matchPod func(labels map[string]string) bool) bool {
	for _, kind := range replacingKinds() {
		for _, row := range s.Cfg.Consensus.Store().List(kind, namespace, index) {
			if isActiveWorkload(row, matchPod) {
				return true
			}
		}
	}
	return false
}

// isActiveWorkload reports whether a workload may start another Pod with matching labels. That includes
// one without replicas, which may be asleep or stopped for a moment.
func isActiveWorkload(row *state.Row, matchPod func(labels map[string]string) bool) bool {
	workload, err := object.DecodeAny(row)
	if err != nil || workload.GetDeletionTimestamp() != nil {
		return false
	}

	kind := object.KindOf(workload)
	if kind.Ended != nil && kind.Ended(workload) {
		return false
	}
	return matchPod(kind.PodTemplate(workload).Meta.Labels)
}
