package core

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
)

// Labels and annotations of Pods and Pod templates.
const (
	LabelTemplateHash = "pod-template-hash"

	AnnotationExclusive = "skein.dev/exclusive" // "true": at most one instance runs at a time
	// AnnotationWhenIsolated selects what happens to a Pod whose node cannot reach a leader:
	// IsolatedKeep or IsolatedStop.
	AnnotationWhenIsolated = "skein.dev/when-isolated"
)

// Values of [AnnotationWhenIsolated].
const (
	IsolatedKeep = "keep" // keep running (the default)
	IsolatedStop = "stop" // stop the Pod
)

// Exclusive reports whether annotations mark a Pod of which at most one instance may run at a time.
func Exclusive(annotations map[string]string) bool { return annotations[AnnotationExclusive] == "true" }

// Leased reports whether annotations mark a Pod that may only run while its node can reach a leader
// with a quorum. That applies to exclusive Pods, Pods that stop when isolated, and Pods with a
// volume that can fail over.
func Leased(annotations map[string]string) bool {
	return Exclusive(annotations) || stopsIsolated(annotations) || HasLeasedVolume(annotations)
}

func stopsIsolated(annotations map[string]string) bool {
	return annotations[AnnotationWhenIsolated] == IsolatedStop
}

// A summary aggregates the states of a Pod's containers.
type summary struct {
	All, Ready int // regular containers and sidecars
	Restarts   int
	lastExit   time.Time // end of the latest previous run
	Status     string
}

// PodStatus returns a Pod's state as shown in the STATUS column, such as Running, CrashLoopBackOff,
// Completed or Terminating.
func PodStatus(p *corev1.Pod) string { return Summarize(p).Status }

// Summarize counts a Pod's containers and computes its one-word status.
func Summarize(p *corev1.Pod) summary {
	s := summary{Status: string(p.Status.Phase), All: len(p.Spec.Containers)}
	if p.Status.Reason != "" {
		s.Status = p.Status.Reason
	}
	if s.Status == "" {
		s.Status = string(corev1.PodPending)
	}
	if len(p.Spec.SchedulingGates) > 0 && s.Status == string(corev1.PodPending) {
		s.Status = corev1.PodReasonSchedulingGated
	}
	if p.Spec.NodeName != "" && len(p.Status.ContainerStatuses) == 0 && s.Status == string(corev1.PodPending) {
		s.Status = "ContainerCreating"
	}
	if summarizeInit(p, &s) {
		return s.deleted(p)
	}
	running := false
	for i := len(p.Status.ContainerStatuses) - 1; i >= 0; i-- { // the first container takes precedence
		c := &p.Status.ContainerStatuses[i]
		s.count(c)
		if c.Ready && c.State.Running != nil {
			running = true
			s.Ready++
			continue
		}
		if why := containerReason(&c.State); why != "" && !failedWithReason(p) {
			s.Status = why
		}
	}
	if s.Status == "Completed" && running { // one container completed while others are running
		s.Status = "NotReady"
		if PodCondition(p, corev1.PodReady).Status == corev1.ConditionTrue {
			s.Status = string(corev1.PodRunning)
		}
	}
	return s.deleted(p)
}

// failedWithReason reports whether the Pod failed with a Pod-level reason, such as Evicted, which
// is more informative than its containers' states.
func failedWithReason(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodFailed && p.Status.Reason != ""
}

// count adds the restarts of a container.
func (s *summary) count(c *corev1.ContainerStatus) {
	s.Restarts += int(c.RestartCount)
	if t := c.LastTerminationState.Terminated; t != nil && t.FinishedAt.After(s.lastExit) {
		s.lastExit = t.FinishedAt.Time
	}
}

// summarizeInit computes the init containers' progress as kubectl does, and reports whether the Pod
// is waiting for them. Until the Pod is initialized, the restarts of all init containers count;
// afterwards only those of sidecars do.
func summarizeInit(p *corev1.Pod, s *summary) (waiting bool) {
	initialized := PodCondition(p, corev1.PodInitialized).Status == corev1.ConditionTrue
	found := false
	for i := range p.Spec.InitContainers {
		if podspec.IsSidecar(&p.Spec.InitContainers[i]) {
			s.All++
		}
	}
	for i := range p.Status.InitContainerStatuses {
		c := &p.Status.InitContainerStatuses[i]
		sidecar := i < len(p.Spec.InitContainers) && podspec.IsSidecar(&p.Spec.InitContainers[i])
		if sidecar || !initialized {
			s.count(c)
		}
		why := containerReason(&c.State)
		switch {
		case found, c.State.Terminated != nil && c.State.Terminated.ExitCode == 0:
		case sidecar && c.State.Running != nil && c.Started != nil && *c.Started:
			if c.Ready {
				s.Ready++
			}
		case why != "" && why != "PodInitializing" && why != "ContainerCreating":
			s.Status = "Init:" + why
			found = true
		default:
			s.Status = fmt.Sprintf("Init:%d/%d", i, len(p.Spec.InitContainers))
			found = true
		}
	}
	return found && !initialized // once initialized, only a sidecar can be down; the regular containers set the status
}

// deleted overrides the status of a Pod that is being deleted.
func (s summary) deleted(p *corev1.Pod) summary {
	if p.DeletionTimestamp != nil && p.Status.Phase != corev1.PodSucceeded && p.Status.Phase != corev1.PodFailed {
		s.Status = "Terminating"
		if p.Status.Reason == ReasonNodeLost {
			s.Status = "Unknown"
		}
	}
	return s
}

func containerReason(c *corev1.ContainerState) string {
	switch {
	case c.Waiting != nil:
		return c.Waiting.Reason
	case c.Terminated == nil:
		return ""
	case c.Terminated.Reason != "":
		return c.Terminated.Reason
	case c.Terminated.Signal != 0:
		return fmt.Sprintf("Signal:%d", c.Terminated.Signal)
	default:
		return fmt.Sprintf("ExitCode:%d", c.Terminated.ExitCode)
	}
}

// AllStatuses returns the statuses of a Pod's init, regular and ephemeral containers.
func AllStatuses(p *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses, p.Status.EphemeralContainerStatuses)
}
