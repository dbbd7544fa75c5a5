package diagnose

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// missingConfigTimeout is how long to wait for a missing ConfigMap or Secret, which may be
	// created just after the object that uses it.
	missingConfigTimeout = 5 * time.Second
	// stoppingTimeout is how long old Pods may take to terminate before Await reports that it is
	// waiting for them. After a scaling operation, Await stops waiting at that point.
	stoppingTimeout = 3 * time.Second
)

// stallDetector tracks how long an object has been blocked for the same reason.
type stallDetector struct {
	reason string
	since  time.Time
}

// check ends the wait if the user must create a missing ConfigMap or Secret. It also adds a
// progress line if Pods are slow to terminate.
func (l *stallDetector) check(s *Progress) {
	reason := s.Missing
	timeout := missingConfigTimeout
	if reason == "" && s.stopping > 0 {
		reason = "Pods stopping"
		timeout = stoppingTimeout
	}
	if s.Done || reason == "" {
		*l = stallDetector{}
		return
	}
	if reason != l.reason {
		*l = stallDetector{reason, time.Now()}
	}
	remaining := timeout - time.Since(l.since)
	switch {
	case remaining > 0:
		if s.recheck == 0 || remaining < s.recheck {
			s.recheck = remaining
		}
	case s.Missing != "":
		// The CLI searches for "; the change was accepted".
		s.Done = true
		s.ExitCode = backend.ExitPending
		s.Error = s.Missing + "; the change was accepted and will proceed once the missing object is created"
		s.Hint = s.missingHint
	default:
		s.Lines = append(s.Lines, "waiting for old Pods to terminate; a Pod that ignores its stop signal is killed after "+
			"terminationGracePeriodSeconds")
		s.Done = s.mayEndEarly
	}
}

// missingFor describes a missing ConfigMap or Secret that keeps a Pod from starting, or returns "".
func (dg *Diagnoser) missingFor(p *corev1.Pod) (reason string) {
	if core.ProblemOf(p).Severity != core.Blocked {
		return ""
	}
	podspec.EachConfig(&p.Spec, func(kind string, name *string, optional *bool) {
		if reason != "" || *name == "" || optional != nil && *optional {
			return
		}
		if _, ok := dg.Cfg.Consensus.Store().Get(state.Key{Kind: kind, Namespace: p.Namespace, Name: *name}); !ok {
			reason = fmt.Sprintf("pod %s is waiting for %s %q, which does not exist", p.Name, kind, *name)
		}
	})
	return reason
}
