package diagnose

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/internal/project/hostpaths"
)

// addVanishedHostPath reports a Pod whose host path has lost its files. A running Pod stays ready.
func (o *Overview) addVanishedHostPath(pod *corev1.Pod) {
	c := core.PodCondition(pod, hostpaths.ConditionVanished)
	if c.Status != corev1.ConditionTrue || core.PodFinished(pod) || pod.DeletionTimestamp != nil {
		return
	}

	problem := objectProblem(object.KeyOf(pod), "hostpath", fmt.Sprintf("pod %s/%s: %s", pod.Namespace, pod.Name, c.Message))
	problem.Since = c.LastTransitionTime.Time
	problem.Remedy = "skein describe pod/" + pod.Name + " -n " + pod.Namespace
	o.add(problem)
}

// warnAboutHostPaths adds a warning to a successful wait if a Pod has started on an empty host path.
func (s *Progress) warnAboutHostPaths(pods []*corev1.Pod, now time.Time) {
	if !s.Done || s.ExitCode != 0 {
		return
	}

	for _, pod := range pods {
		if c := core.PodCondition(pod, hostpaths.ConditionVanished); c.Message != "" && pod.DeletionTimestamp == nil {
			warning := "warning: " + c.Message
			s.Lines = append(s.Lines, warning)
			if now.Sub(pod.CreationTimestamp.Time) > time.Minute { // an earlier wait has reported it
				s.initial = append(s.initial, warning)
			}
			return
		}
	}
}
