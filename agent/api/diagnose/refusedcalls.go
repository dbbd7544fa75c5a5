package diagnose

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/internal/project/discovery"
)

// addRefusedCalls reports a Pod whose program needs more than the discovery socket. Such a Pod may be ready.
func (o *Overview) addRefusedCalls(pod *corev1.Pod) {
	c := core.PodCondition(pod, discovery.ConditionRefused)
	if c.Status != corev1.ConditionTrue || pod.DeletionTimestamp != nil {
		return
	}

	if c.Reason != discovery.ReasonChange {
		o.Notes = append(o.Notes, fmt.Sprintf("pod %s/%s may lack a function: %s", pod.Namespace, pod.Name, c.Message))
		return
	}

	text := fmt.Sprintf("pod %s/%s cannot do its work: %s; turn that function off, or run the program in Docker", pod.Namespace, pod.Name, c.Message)
	problem := objectProblem(object.KeyOf(pod), "socket", text)
	problem.Since = c.LastTransitionTime.Time
	problem.Remedy = "skein logs pod/" + pod.Name + " -n " + pod.Namespace
	o.add(problem)
}
