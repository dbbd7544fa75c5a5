package core

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// A PodProblem is the most severe reason why a Pod is not ready.
type PodProblem struct {
	Severity  Severity
	Reason    string // reason code; Kubernetes' own where one exists
	Message   string // one human-readable line; stable while the problem lasts
	Container string // empty if the problem is not specific to a container
	Exits     int    // how often the container exited on its own, if it is crashing
	lastExit  string // description of the last exit
}

// A Severity ranks problems by how urgently they need a user's attention.
type Severity int

// Severities, from least to most severe.
const (
	NoProblem     Severity = iota
	Stopping               // being deleted
	Starting               // starting, with no known problem
	NotReady               // running but not ready
	Unschedulable          // fits on no node
	Blocked                // a dependency is missing but may appear
	Crashing               // exits on its own
	Fatal                  // the image cannot be pulled or the command cannot start; retries do not help
)

// Reasons for problems that have no Kubernetes equivalent.
const (
	ReasonStopping = "Terminating"
	ReasonStarting = "Starting"
	ReasonUnready  = "Unready"
)

// ReasonStartError is the waiting reason of a container whose start always fails, for example
// because its command is misspelled or its user is not in the image.
const ReasonStartError = "StartError"

// ReasonNeverPulled is the waiting reason of a container whose image is not on its node and may not
// be pulled.
const ReasonNeverPulled = "ErrImageNeverPull"

// ReasonProbeFailing is the reason of a ContainersReady condition whose message is the probe result
// of a running container.
const ReasonProbeFailing = "ProbeFailing"

// ReasonFrozen is the reason of a Pod whose processes are frozen because a lease has expired.
const ReasonFrozen = "Frozen"

// PodCrashing is true while a container is not ready after it has exited early. Its transition time is
// the first of the consecutive exits, whereas that of PodReady changes with each restart.
const PodCrashing corev1.PodConditionType = "skein.dev/Crashing"

// maxProblem is the maximum length in bytes of a one-line Pod problem.
const maxProblem = 400

// Text returns the message, including the exit count for a crashing container.
func (p *PodProblem) Text() string {
	if p.Exits == 0 {
		return p.Message
	}
	return "container " + p.Container + " has exited " + times(p.Exits) + ", most recently " + p.lastExit
}

// WhyNotReady describes why a Pod is not ready. It includes the reason code where that helps to
// search for the problem.
func WhyNotReady(p *corev1.Pod) string {
	problem := ProblemOf(p)
	if problem.Severity == Blocked || problem.Severity == Fatal {
		return problem.Text() + " (" + problem.Reason + ")"
	}
	return cmp.Or(problem.Text(), "it is not ready")
}

func times(n int) string {
	switch n {
	case 1:
		return "once"
	case 2:
		return "twice"
	default:
		return fmt.Sprint(n, " times")
	}
}

// ProblemOf returns why a Pod is not ready. It does not check readiness first. For a container that
// has restarted and is running again, it therefore reports the previous exit.
func ProblemOf(p *corev1.Pod) PodProblem {
	switch {
	case p.DeletionTimestamp != nil:
		return PodProblem{
			Severity: Stopping, Reason: cmp.Or(p.Status.Reason, ReasonStopping), Message: FirstLine(cmp.Or(p.Status.Message, "it is stopping")),
		}
	case p.Status.Phase == corev1.PodSucceeded:
		return PodProblem{}
	case p.Status.Phase == corev1.PodFailed:
		return failedPod(p)
	case p.Status.Reason != "": // caused by its node or its lease
		return PodProblem{Severity: NotReady, Reason: p.Status.Reason, Message: FirstLine(cmp.Or(p.Status.Message, p.Status.Reason))}
	}
	var worst PodProblem
	for _, list := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses} {
		for i := range list {
			if problem := containerProblem(p, &list[i]); problem.Severity > worst.Severity {
				worst = problem
			}
		}
	}
	if worst.Severity != NoProblem {
		return worst
	}
	if c := PodCondition(p, corev1.PodScheduled); c.Status == corev1.ConditionFalse {
		return PodProblem{Severity: Unschedulable, Reason: cmp.Or(c.Reason, corev1.PodReasonUnschedulable), Message: FirstLine(c.Message)}
	}
	if c := PodCondition(p, corev1.ContainersReady); c.Reason == ReasonProbeFailing {
		return PodProblem{Severity: NotReady, Reason: ReasonUnready, Message: FirstLine(c.Message), Container: unreadyContainer(p)}
	}
	c := PodCondition(p, corev1.PodReady)
	if c.Status == corev1.ConditionTrue {
		return PodProblem{}
	}
	message := FirstLine(cmp.Or(c.Message, "it is not ready"))
	for i := range p.Status.ContainerStatuses {
		if s := &p.Status.ContainerStatuses[i]; s.State.Running != nil && c.Status == corev1.ConditionFalse {
			return PodProblem{Severity: NotReady, Reason: ReasonUnready, Message: message, Container: unreadyContainer(p)}
		}
	}
	return PodProblem{Severity: Starting, Reason: ReasonStarting, Message: message}
}

// failedPod returns the problem of a failed Pod.
func failedPod(p *corev1.Pod) PodProblem {
	out := PodProblem{Severity: Crashing, Reason: cmp.Or(p.Status.Reason, string(corev1.PodFailed)), Message: FirstLine(p.Status.Message)}
	for i := range p.Status.ContainerStatuses {
		if s := &p.Status.ContainerStatuses[i]; out.Message == "" && s.State.Terminated != nil && s.State.Terminated.ExitCode != 0 {
			out.Container = s.Name
			out.Message = "container " + s.Name + " has exited " + DescribeExit(s.State.Terminated)
		}
	}
	out.Message = cmp.Or(out.Message, p.Status.Reason, "the Pod failed")
	return out
}

// DescribeExit returns a phrase that follows "exited".
func DescribeExit(t *corev1.ContainerStateTerminated) string {
	if why := StopReason(t); why != "" {
		return "because " + why
	}
	return fmt.Sprintf("with exit code %d (%s)", t.ExitCode, t.Reason)
}

// unreadyContainer returns the name of the first container that is not ready.
func unreadyContainer(p *corev1.Pod) string {
	for i := range p.Status.ContainerStatuses {
		if !p.Status.ContainerStatuses[i].Ready {
			return p.Status.ContainerStatuses[i].Name
		}
	}
	return ""
}

func containerProblem(p *corev1.Pod, s *corev1.ContainerStatus) PodProblem {
	if w := s.State.Waiting; w != nil {
		switch {
		case slices.Contains([]string{"ContainerCreating", "PodInitializing", "CrashLoopBackOff", ""}, w.Reason):
		case w.Reason == ReasonStartError:
			return PodProblem{Severity: Fatal, Reason: w.Reason, Message: FirstLine("container " + s.Name + " cannot start: " + w.Message), Container: s.Name}
		case isFatalPull(w.Reason):
			return PodProblem{Severity: Fatal, Reason: w.Reason, Message: FirstLine(cmp.Or(w.Message, "image "+s.Image+" cannot be pulled")), Container: s.Name}
		default:
			return PodProblem{Severity: Blocked, Reason: w.Reason, Message: FirstLine(cmp.Or(w.Message, "container "+s.Name+" is waiting: "+w.Reason)), Container: s.Name}
		}
	}
	n := OwnExits(p, s)
	if n == 0 {
		return PodProblem{}
	}
	last := s.LastTerminationState.Terminated
	if s.State.Terminated != nil {
		last = s.State.Terminated
	}
	reason := "CrashLoopBackOff"
	if last.Reason == "OOMKilled" {
		reason = last.Reason
	}
	exit := DescribeExit(last)
	summary, _, _ := strings.Cut(exit, ": ") // a probe's response may differ every time
	return PodProblem{Severity: Crashing, Reason: reason, Message: "container " + s.Name + " has exited " + summary, Container: s.Name, Exits: n, lastExit: exit}
}

// FirstLine returns the first line of text, truncated to the length limit of a Pod problem.
func FirstLine(text string) string {
	text, _, _ = strings.Cut(strings.TrimSpace(text), "\n")
	if len(text) > maxProblem {
		text = kind.ClipTo(text, maxProblem)
	}
	return text
}
