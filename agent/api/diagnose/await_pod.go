package diagnose

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// podProgress returns the progress of a single Pod.
func podProgress(p *corev1.Pod) Progress {
	status := object.KindOf(p).Progress(p, nil)
	s := Progress{Summary: status.Summary, Lines: podNotes(p), Done: status.Done}
	switch {
	case status.Failure != "":
		s.Done = true
		s.ExitCode = backend.ExitFailed
		s.Error = fmt.Sprintf("pod/%s failed: %s", p.Name, status.Failure)
		s.Hint = "see its output with \"skein logs " + p.Name + backend.NamespaceFlag(p.Namespace) + "\""
	case status.Done:
		s.initial = s.Lines
		if core.PodReady(p) && !podspec.Probed(&p.Spec) {
			s.unprobed = p
		}
	default:
		s.unready = []*corev1.Pod{p}
	}
	return s
}

// settling checks that a Pod without a readiness probe keeps running, so that a Pod that exits
// immediately is not reported as ready.
type settling struct {
	run   string // identifies the run being timed: the Pod's UID and restart counts
	since time.Time
}

// delay postpones the end of a wait until the Pod has run for a short time.
func (l *settling) delay(s *Progress) {
	if !s.Done || s.unprobed == nil {
		return
	}
	run := string(s.unprobed.UID)
	started := time.Time{}
	for i := range s.unprobed.Status.ContainerStatuses {
		c := &s.unprobed.Status.ContainerStatuses[i]
		run += fmt.Sprint(" ", c.RestartCount)
		if c.State.Running != nil && c.State.Running.StartedAt.After(started) {
			started = c.State.Running.StartedAt.Time
		}
	}
	if run != l.run {
		l.run = run
		l.since = time.Now()
		if time.Since(started) > 2*object.SettleTime { // StartedAt uses the node's clock, in whole seconds
			l.since = started
		}
	}
	if remaining := object.SettleTime - time.Since(l.since); remaining > 0 {
		s.Done = false
		s.recheck = remaining
		s.unready = []*corev1.Pod{s.unprobed}
	}
}
