package maintenance

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object/cluster"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// clearTime is how long nothing must be wrong before the next node starts. It covers the delay
	// with which a node that has just returned reports its Pods.
	clearTime = 5 * time.Second
	// maxAttempts limits the commands that a node may fail to receive.
	maxAttempts = 10
)

// Timers is the leader's memory between steps. Each leader starts with the zero value, which only
// makes it wait longer.
type Timers struct {
	progress string    // identifies the wait
	waiting  time.Time // when the wait began
	clear    time.Time // since when nothing has been wrong; zero if something is
	draining time.Time // when the drain began; zero if there is none
	trial    time.Time // when the wait for a trial began; zero if there is none
}

// A Decision is the result of a step. The caller must commit Operation, Drain and Undrain in one
// transaction. It may act on the other fields only after that has succeeded.
type Decision struct {
	Operation      *cluster.Operation
	Timers         Timers
	Drain, Undrain string                          // a node whose Pods must leave, or may return
	Commands       map[string]*skeinv1.HostCommand // by node
	StepDown       bool                            // transfer leadership
	Rebalance      bool                            // a rebalance must be running
}

// A step computes one Decision.
type step struct {
	Decision
	op     *cluster.Operation
	status *cluster.OperationStatus
	o      *Observation
}

// Step returns the next step of an operation. It does not modify its arguments.
func Step(op *cluster.Operation, timers Timers, o *Observation) Decision {
	next := *op
	next.Status.Nodes = slices.Clone(op.Status.Nodes)
	if progress := progressOf(op); timers.progress != progress {
		timers = Timers{progress: progress, waiting: o.Now}
	}
	if o.Trial == "" {
		timers.trial = time.Time{}
	}
	s := &step{Decision: Decision{Operation: &next, Timers: timers, Commands: map[string]*skeinv1.HostCommand{}}, op: &next, status: &next.Status, o: o}
	s.skipRemovedNodes()
	switch s.status.Phase {
	case cluster.PhaseStaging:
		s.stage()
	case cluster.PhaseRunning, cluster.PhaseAborting:
		s.run()
	case cluster.PhaseSettling:
		s.settle()
	case cluster.PhaseRebalancing:
		s.rebalance()
	case cluster.PhaseStopped, cluster.PhaseAborted, cluster.PhaseDone:
		s.tidy()
	}
	return s.Decision
}

// progressOf returns a text that changes whenever the operation gets further.
func progressOf(op *cluster.Operation) string {
	text := op.Spec.ID + string(op.Status.Phase)
	for _, n := range op.Status.Nodes {
		if n.State != cluster.NodePending && n.State != cluster.NodeDraining {
			text += " " + n.Name + string(n.State)
		}
		if op.Status.Phase == cluster.PhaseStaging && n.Ticket != "" {
			text += " " + n.Name
		}
	}
	return text
}

func (s *step) isUpgrade() bool { return s.op.Spec.Type == cluster.OperationUpgrade }

func (s *step) skipRemovedNodes() {
	for i := range s.status.Nodes {
		n := &s.status.Nodes[i]
		if _, member := s.o.Nodes[n.Name]; !member {
			n.State = cluster.NodeSkipped
			n.Changed = false
		}
	}
}

// inState returns the first node that is in one of the states, or nil.
func (s *step) inState(states ...cluster.NodeState) *cluster.NodeProgress {
	return s.pick(func(n *cluster.NodeProgress) bool { return slices.Contains(states, n.State) })
}

// pick returns the first node that matches, or nil. It returns the leader only if no other matches.
func (s *step) pick(match func(*cluster.NodeProgress) bool) (last *cluster.NodeProgress) {
	for i := range s.status.Nodes {
		if n := &s.status.Nodes[i]; match(n) {
			if n.Name != s.o.Leader {
				return n
			}
			last = n
		}
	}
	return last
}

func (s *step) run() {
	switch n := s.inState(cluster.NodeInstructed, cluster.NodeReverting); {
	case s.op.Spec.Type == cluster.OperationReplacement:
		s.replace(n)
	case n != nil && s.isUpgrade():
		s.awaitInstallation(n)
	case n != nil:
		s.awaitReboot(n)
	case s.status.Phase == cluster.PhaseAborting && s.isUpgrade():
		s.revertNext()
	case s.status.Phase == cluster.PhaseAborting:
		s.end(cluster.PhaseAborted, "no further node is rebooted")
	case s.isUpgrade():
		s.upgradeNext()
	default:
		s.rebootNext()
	}
}

// wait records why the operation cannot continue, and stops it if that has lasted too long.
func (s *step) wait(reason string) {
	limit := s.op.Spec.Timeout.Duration
	if s.status.Phase == cluster.PhaseSettling {
		limit += s.op.Spec.Settle.Duration
	}

	s.status.Message = reason
	if s.o.Now.Sub(s.Timers.waiting) > limit {
		s.end(cluster.PhaseStopped, "timed out after "+duration.HumanDuration(limit)+": "+reason)
	}
}

// clearFor reports whether there has been no blocker for some time. Otherwise it waits, for the
// blocker or else for the given reason.
func (s *step) clearFor(d time.Duration, blocker, reason string) bool {
	if blocker != "" {
		s.Timers.clear = time.Time{}
		s.wait(blocker)
		return false
	}
	if s.Timers.clear.IsZero() {
		s.Timers.clear = s.o.Now
	}
	if s.o.Now.Sub(s.Timers.clear) < d {
		s.wait(reason)
		return false
	}
	return true
}

// mayStart reports whether the operation can turn to a node, given what blocks it.
func (s *step) mayStart(n *cluster.NodeProgress, blocker string) bool {
	if s.awaitsTrial() {
		return false
	}
	if s.o.Nodes[n.Name].Report.GetPackageManagerRunning() {
		blocker = cmp.Or(blocker, "the package manager is running on node "+n.Name)
	}
	return s.clearFor(clearTime, cmp.Or(blocker, s.o.Quorum), "checking that the cluster is healthy") && !s.stepsDown(n)
}

// stepsDown reports whether n must first pass leadership to another node.
func (s *step) stepsDown(n *cluster.NodeProgress) bool {
	s.StepDown = n.Name == s.o.Leader && s.o.Voters > 1
	if s.StepDown {
		s.wait("moving leadership away from node " + n.Name)
	}
	return s.StepDown
}

// end moves the operation to a phase in which no node is drained.
func (s *step) end(phase cluster.OperationPhase, message string) {
	s.status.Phase = phase
	s.status.Message = message
	s.StepDown = false
	if n := s.inState(cluster.NodeDraining); n != nil {
		n.State = cluster.NodePending
		s.Drain = ""
		s.Undrain = n.Name
	}
}

func (s *step) fail(n *cluster.NodeProgress, reason string) {
	n.State = cluster.NodeFailed
	s.end(cluster.PhaseStopped, "node "+n.Name+": "+reason)
}

// instruct sends a node a command, with the ticket of its report.
func (s *step) instruct(n *cluster.NodeProgress, state cluster.NodeState, action skeinv1.HostAction) {
	n.Attempts++
	if n.Attempts > maxAttempts {
		s.end(cluster.PhaseStopped, fmt.Sprintf("node %s did not act on %d commands", n.Name, maxAttempts))
		return
	}
	report := s.o.Nodes[n.Name].Report
	n.State = state
	n.Ticket = report.GetTicket()
	n.BootID = report.GetBootId()
	s.status.Message = ""
	s.Commands[n.Name] = &skeinv1.HostCommand{Ticket: n.Ticket, Action: action, Sha256: n.Package}
}

// failure returns the error of the last command to a node, or "".
func (s *step) failure(n *cluster.NodeProgress) string {
	if report := s.o.Nodes[n.Name].Report; n.Ticket != "" && report.GetFailedTicket() == n.Ticket {
		return report.GetFailure()
	}
	return ""
}
