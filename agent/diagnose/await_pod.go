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

// podProgress tells of a Pod by itself what its kind says, and what it waits for.
func podProgress(p *corev1.Pod) Progress {
	said := object.KindOf(p).Progress(p, nil)
	s := Progress{Summary: said.Summary, Lines: podNotes(p), Done: said.Done}
	switch {
	case said.Failure != "":
		s.Done, s.ExitCode = true, backend.ExitFailed
		s.Error = fmt.Sprintf("pod/%s has failed: %s", p.Name, said.Failure)
		s.Hint = "see its output with \"skein logs " + p.Name + backend.InOther(p.Namespace) + "\""
	case said.Done:
		s.initial = s.Lines
		if core.PodReady(p) && !podspec.Probed(&p.Spec) {
			s.unprobed = p
		}
	default:
		s.unready = []*corev1.Pod{p}
	}
	return s
}

// settling sees whether a Pod lasts that is ready only as its process was started. One
// that ends at once is not told to be as wanted.
type settling struct {
	run   string // of which since is
	since time.Time
}

// delay puts off the end of a wait until the Pod has run for a moment.
func (l *settling) delay(s *Progress) {
	if !s.Done || s.unprobed == nil {
		return
	}
	run, begun := string(s.unprobed.UID), time.Time{}
	for i := range s.unprobed.Status.ContainerStatuses {
		c := &s.unprobed.Status.ContainerStatuses[i]
		run += fmt.Sprint(" ", c.RestartCount)
		if c.State.Running != nil && c.State.Running.StartedAt.After(begun) {
			begun = c.State.Running.StartedAt.Time
		}
	}
	if run != l.run {
		l.run, l.since = run, time.Now()
		if time.Since(begun) > 2*object.SettlesIn { // by the clock of its machine, in whole seconds
			l.since = begun
		}
	}
	if left := object.SettlesIn - time.Since(l.since); left > 0 {
		s.Done, s.recheck, s.unready = false, left, []*corev1.Pod{s.unprobed}
	}
}
