package workload

import (
	"cmp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// maxLines limits the lines of Pod output that are stored with a failed revision.
const maxLines = 10

// NewFailure builds the failure record of a revision from the Pod that caused it to fail.
func NewFailure(store *state.Store, pod *cache.Pod, now time.Time) (*object.RevisionFailure, error) {
	p, err := controller.ReadPod(store, pod)
	if err != nil {
		return nil, err
	}
	problem := core.ProblemOf(p)
	if problem.Severity < core.NotReady {
		problem = core.PodProblem{Reason: object.ReasonProgressDeadline, Message: "not ready"}
	}
	out := &object.RevisionFailure{
		Time: controller.Stamp(now), Reason: problem.Reason, Message: problem.Text(), Container: problem.Container, Pod: p.Name, Node: p.Spec.NodeName,
		Output: lastLines(terminationMessage(p, problem.Container)),
	}
	if problem.Severity <= core.NotReady {
		out.Probe = lastLines(unreadyMessage(p))
	}
	return out, nil
}

// terminationMessage returns the message of the container's most recent termination.
func terminationMessage(p *corev1.Pod, container string) string {
	for _, list := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses} {
		for i := range list {
			s := &list[i]
			if s.Name != container {
				continue
			}
			for _, t := range []*corev1.ContainerStateTerminated{s.State.Terminated, s.LastTerminationState.Terminated} {
				if t != nil {
					return t.Message
				}
			}
		}
	}
	return ""
}

func unreadyMessage(p *corev1.Pod) string {
	text := ""
	for _, c := range p.Status.Conditions {
		if (c.Type == corev1.PodReady || c.Type == corev1.ContainersReady) && c.Status == corev1.ConditionFalse {
			text = cmp.Or(text, c.Message)
		}
	}
	return text
}

// lastLines returns the last maxLines non-blank lines of text.
func lastLines(text string) []string {
	var out []string
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, " \t\r\n")
		if line != "" {
			out = append(out, core.FirstLine(line))
		}
	}
	return out[max(0, len(out)-maxLines):]
}

// DescribeFailure returns a one-line description of a revision's failure. f may be nil.
func DescribeFailure(f *object.RevisionFailure) string {
	if f == nil {
		return "the reason is no longer known"
	}
	if f.Pod == "" {
		return f.Message
	}
	return "pod " + f.Pod + ", " + f.Message
}
