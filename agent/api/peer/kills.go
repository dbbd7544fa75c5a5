package peer

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// recordKills passes on the killed containers of a node's Pod, if the Pod belongs to a Compose project.
// Each of them is named after its service.
func (s *Server) recordKills(ctx context.Context, node string, report *skeinv1.PodStatus) error {
	if len(report.GetKilled()) == 0 {
		return nil
	}
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPod, Namespace: report.GetNamespace(), Name: report.GetName()})
	if !ok || row.UID != report.GetUid() {
		return nil
	}

	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return err
	}
	if pod.Spec.NodeName != node || !release.InProject(pod.Namespace, pod.Labels) {
		return nil
	}

	var services []string
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if slices.Contains(report.GetKilled(), c.Name) {
			services = append(services, c.Name)
		}
	}
	return s.Cfg.Duties.RecordKills(ctx, pod.Namespace, services)
}
