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
	// lacksFor is how long a wait goes on while a ConfigMap or Secret is missing: it may be made
	// right after what reads it.
	lacksFor = 5 * time.Second
	// stoppingFor is how long Pods that are not wanted any more may end before that is told. Who
	// has only scaled waits no longer.
	stoppingFor = 3 * time.Second
)

// A standstill sees for how long the same has kept an object from being as wanted.
type standstill struct {
	why   string
	since time.Time
}

// judge ends a wait for what does not come by itself, and tells of one for the end of Pods.
func (l *standstill) judge(s *Progress) {
	why, after := s.Lacks, lacksFor
	if why == "" && s.stopping > 0 {
		why, after = "Pods stop", stoppingFor
	}
	if s.Done || why == "" {
		*l = standstill{}
		return
	}
	if why != l.why {
		*l = standstill{why, time.Now()}
	}
	left := after - time.Since(l.since)
	switch {
	case left > 0:
		if s.recheck == 0 || left < s.recheck {
			s.recheck = left
		}
	case s.Lacks != "":
		s.Done, s.ExitCode = true, backend.ExitPending
		s.Error, s.Hint = s.Lacks+"; the change stays accepted, and goes on once that is there", s.lacksHint
	default:
		s.Lines = append(s.Lines, "what is left is the end of old Pods: one that does not heed its signal has terminationGracePeriodSeconds")
		s.Done = s.enough
	}
}

// missingFor tells which ConfigMap or Secret a Pod cannot begin without, "" if it waits for none.
func (dg *Diagnoser) missingFor(p *corev1.Pod) (why string) {
	if core.ProblemOf(p).Severity != core.Blocked {
		return ""
	}
	podspec.EachConfig(&p.Spec, func(kind string, name *string, optional *bool) {
		if why != "" || *name == "" || optional != nil && *optional {
			return
		}
		if _, there := dg.Cfg.Consensus.Store().Get(state.Key{Kind: kind, Namespace: p.Namespace, Name: *name}); !there {
			why = fmt.Sprintf("pod %s waits for the %s %q, which is not there", p.Name, kind, *name)
		}
	})
	return why
}
