package pathmoves

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/internal/hostpaths"
	"github.com/skein-dev/skein/internal/inplace"
)

// checkVanished refuses to convert a path of a Pod that has lost files. The service would start on an
// empty volume, and the problem would no longer be reported.
func (p *planner) checkVanished(name string) error {
	if p.back {
		return nil
	}

	mountsPath := func(v corev1.Volume) bool { return v.HostPath != nil && inplace.Within(v.HostPath.Path, name) }
	for _, row := range p.Cfg.Consensus.Store().List(object.KindPod, p.project.Namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}

		c := core.PodCondition(pod, hostpaths.ConditionVanished)
		if c.Status == corev1.ConditionTrue && !core.PodFinished(pod) && slices.ContainsFunc(pod.Spec.Volumes, mountsPath) {
			return refuse(`resolve that problem first; "skein status" shows it`, "pod %s: %s", pod.Name, c.Message)
		}
	}
	return nil
}
