package apps

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
)

func deploymentHealth(d *appsv1.Deployment, pods func() []*corev1.Pod) kind.Health {
	want := kind.Deref(d.Spec.Replicas)
	out := kind.Health{Desired: int(want)}
	if problem := deploymentProblem(d, want, pods); problem != "" {
		out.Problems = []string{"deployment " + d.Namespace + "/" + d.Name + ": " + problem}
	}
	return out
}

func deploymentProblem(d *appsv1.Deployment, want int32, pods func() []*corev1.Pod) string {
	if d.Status.ReadyReplicas >= want {
		return rolloutProblem(d, want, pods)
	}
	text := fmt.Sprintf("%d of %d Pods ready", d.Status.ReadyReplicas, want)
	if missing := MissingConfig(d); missing != "" {
		return text + "; " + missing
	}
	if worst := core.WorstPod(pods()); worst != nil {
		text += "; " + worst.Name + ": " + core.WhyNotReady(worst)
	}
	return text
}

// rolloutProblem describes a rollout problem of a Deployment that has enough ready Pods. It returns
// "" if the rollout is complete or progressing.
func rolloutProblem(d *appsv1.Deployment, want int32, pods func() []*corev1.Pod) string {
	switch RolloutState(d) {
	case "Complete":
		return ""
	case "Stuck", "Failed", "RollingBack":
		return RolloutText(d)
	case "Updating":
	default: // paused or rolled back: the desired revision may not be running
		if d.Status.UpdatedReplicas < want {
			return RolloutText(d)
		}
		return ""
	}
	if why := core.StuckPull(pods()); why != "" {
		return why
	}
	worst := core.WorstPod(pods())
	if worst == nil || core.ProblemOf(worst).Severity < core.Unschedulable { // the Pod is starting or stopping normally
		return ""
	}
	return "rollout is stuck; " + worst.Name + ": " + core.WhyNotReady(worst)
}
