package core

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// shownRuns is the number of container exits that are listed individually.
const shownRuns = 5

// NodeRestarted is the termination message of a container whose host has rebooted.
const NodeRestarted = "its node was restarted, or lost its power"

// explainRestarts explains why containers exited. It uses the node's record if there is one, and
// otherwise the Pod's status, which only has the latest exit.
func explainRestarts(e *kind.Explanation, p *corev1.Pod, r *kind.Record) {
	for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		var exits []kind.Run
		if r != nil {
			for _, run := range r.Runs[s.Name] {
				if !run.Ended.IsZero() {
					exits = append(exits, run)
				}
			}
		}
		if len(exits) == 0 {
			exits = exitsInStatus(&s)
		}
		if len(exits) == 0 || exits[0].ExitCode == 0 && exits[0].Because == "" && s.RestartCount == 0 {
			continue // completed normally
		}
		var next *kind.Next
		if r != nil && s.State.Waiting != nil {
			if n, ok := r.Next[s.Name]; ok && n.At.After(e.Now) {
				next = &n
			}
		}
		explainExits(e, &s, exits, next)
	}
}

// exitsInStatus returns the exits recorded in a container status.
func exitsInStatus(s *corev1.ContainerStatus) (out []kind.Run) {
	for _, t := range []*corev1.ContainerStateTerminated{s.State.Terminated, s.LastTerminationState.Terminated} {
		if t != nil {
			run := kind.Run{Started: t.StartedAt.Time, Ended: t.FinishedAt.Time, ExitCode: int(t.ExitCode), Signal: int(t.Signal), Reason: t.Reason}
			if t.Message != "" {
				run.Output = strings.Split(strings.TrimSpace(t.Message), "\n")
			}
			out = append(out, run)
		}
	}
	return out
}

func explainExits(e *kind.Explanation, s *corev1.ContainerStatus, exits []kind.Run, next *kind.Next) {
	verb := "terminated"
	n := int(s.RestartCount)
	if s.State.Running == nil {
		n++
	}

	n = max(n, len(exits))
	if n > 1 {
		verb = fmt.Sprintf("terminated %d times, most recently", n)
	}
	state := "restarted"
	if s.State.Terminated != nil {
		state = "is not running"
	}
	title := fmt.Sprintf("Container %s %s: it %s %s", s.Name, state, verb, exits[0].How())
	var lines []string
	switch w := s.State.Waiting; {
	case next != nil:
		lines = append(lines, fmt.Sprintf("Next restart at %s UTC, in %s. Backing off after %s in a row; the delay grows up to 5m.",
			next.At.UTC().Format("15:04:05"), kind.FormatDuration(next.At.Sub(e.Now).Round(time.Second)), kind.Count(next.Ends, "early exit")))
	case w != nil && w.Reason == "CrashLoopBackOff" && w.Message != "":
		lines = append(lines, kind.OneLine(w.Message))
	}
	for i, run := range exits[:min(shownRuns, len(exits))] {
		how := "terminated " + run.How()
		if run.Because != "" {
			how = "was stopped because " + kind.OneLine(run.Because)
		}
		lines = append(lines, fmt.Sprintf("%s: after %s it %s", e.When(run.Ended), kind.FormatDuration(run.Ended.Sub(run.Started)), how))
		if i == 0 { // earlier runs usually have the same output
			lines = append(lines, kind.Quote("  ", run.Output)...)
		}
	}
	if more := len(exits) - shownRuns; more > 0 {
		lines = append(lines, fmt.Sprintf("and %s", kind.Count(more, "earlier exit")))
	}
	e.Add("restarts", exits[0].Ended, title, lines...)
}

// explainStartup breaks down the time that a Pod took to become ready.
func explainStartup(e *kind.Explanation, p *corev1.Pod, r *kind.Record) {
	if r == nil {
		return
	}
	for _, c := range p.Spec.Containers {
		if len(r.Runs[c.Name]) == 0 || r.Runs[c.Name][0].Create == 0 {
			continue // started before the node kept records
		}
		run := &r.Runs[c.Name][0]
		var steps []startupStep
		if run.Attempt == 0 {
			if waited := PodCondition(p, corev1.PodScheduled).LastTransitionTime.Sub(p.CreationTimestamp.Time); waited > 0 {
				steps = append(steps, startupStep{waited, "waiting for a node"})
			}
			steps = append(steps, startupStep{time.Duration(r.Sandbox) * time.Millisecond, "setting up namespaces and network"})
		}
		if f := run.Image; f != nil {
			steps = append(steps, startupStep{time.Duration(f.Took) * time.Millisecond, f.Description()})
		}
		steps = append(steps, startupStep{time.Duration(run.Unpack) * time.Millisecond, "unpacking the image"}, startupStep{time.Duration(run.Create) * time.Millisecond, "starting the process"})
		label := "to start"
		if !run.Ready.IsZero() {
			label = "to become ready"
			if c.StartupProbe != nil || c.ReadinessProbe != nil {
				steps = append(steps, startupStep{run.Ready.Sub(run.Started), "waiting for probes to pass"})
			}
		}
		var total time.Duration
		var rows [][]string
		for _, s := range steps {
			total += max(0, s.took)
			if s.took >= 50*time.Millisecond {
				rows = append(rows, []string{kind.FormatDuration(s.took), s.label})
			}
		}
		title := fmt.Sprintf("Startup time: container %s took %s %s", c.Name, kind.FormatDuration(total), label)
		if len(rows) == 0 {
			e.Add("start", run.Started, title)
			continue
		}
		e.Add("start", run.Started, title, kind.Rows(rows)...)
	}
}

// A startupStep is one phase of a container's start.
type startupStep struct {
	took  time.Duration
	label string
}
