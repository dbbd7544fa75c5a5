package maintenance

import (
	"cmp"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// markTime is how long the other controllers get to mark the Pods of a draining node.
	markTime = 3 * time.Second
	// voteTime limits the wait for another node to replace a draining voter.
	voteTime = 15 * time.Second
)

func (s *step) rebootNext() {
	n := cmp.Or(s.inState(cluster.NodeDraining), s.inState(cluster.NodePending))
	if n == nil {
		s.finishReboots()
		return
	}
	automatic := !s.op.Spec.Until.IsZero()
	report := s.o.Nodes[n.Name].Report
	switch {
	case n.State == cluster.NodeDraining:
		s.drain(n)
	case automatic && (s.o.Wall.After(s.op.Spec.Until.Time) || report != nil && !report.GetRebootRequired()):
		n.State = cluster.NodeSkipped
	case report.GetRebootRefusal() != "":
		s.fail(n, report.GetRebootRefusal())
	case s.mayStart(n, cmp.Or(s.o.NodeBlocker(""), s.o.workloadBlocker(s.op), s.o.Volumes)):
		n.State = cluster.NodeDraining
		s.Drain = n.Name
		s.status.Message = ""
	}
}

// drain reboots a node once the Pods that can move have left it.
func (s *step) drain(n *cluster.NodeProgress) {
	node := s.o.Nodes[n.Name]
	if blocker := cmp.Or(s.o.NodeBlocker(n.Name), node.Problem); blocker != "" || node.Drain != object.ReasonShutdown {
		// The cluster may need the node for the Pods of another.
		n.State = cluster.NodePending
		s.Undrain = n.Name
		s.Timers.draining = time.Time{}
		s.Timers.clear = time.Time{}
		s.wait(cmp.Or(blocker, "the drain of node "+n.Name+" was interrupted"))
		return
	}
	if s.Timers.draining.IsZero() {
		s.Timers.draining = s.o.Now
	}
	elapsed := s.o.Now.Sub(s.Timers.draining)
	switch blocker := cmp.Or(node.Moving, s.o.workloadBlocker(s.op), s.o.Volumes, node.Budget, s.o.Quorum); {
	case elapsed < markTime:
		s.wait("moving the Pods of node " + n.Name)
	case blocker != "":
		s.wait(blocker)
	case node.Departure.Waits(elapsed):
		s.wait(node.Departure.Reason)
	case node.Replaceable && elapsed < voteTime:
		s.wait("another node is taking over as voter from node " + n.Name)
	case node.Report.GetPackageManagerRunning():
		s.wait("the package manager is running on node " + n.Name)
	case !s.stepsDown(n):
		s.instruct(n, cluster.NodeInstructed, skeinv1.HostAction_HOST_ACTION_REBOOT)
	}
}

func (s *step) awaitReboot(n *cluster.NodeProgress) {
	node := s.o.Nodes[n.Name]
	switch rebooted := node.Report.GetBootId() != n.BootID; {
	case node.Report == nil:
		s.wait("waiting for node " + n.Name + " to return from its reboot")
	case node.Report.GetBusy():
		s.wait("node " + n.Name + " is shutting down")
	case rebooted && node.Problem != "":
		s.wait(node.Problem)
	case rebooted:
		n.State = cluster.NodeDone
		s.Undrain = n.Name
		s.status.Message = ""
	case s.failure(n) != "":
		s.Undrain = n.Name
		s.fail(n, s.failure(n))
	default: // the command did not arrive, and its ticket is now void
		n.State = cluster.NodeDraining
	}
}

// finishReboots waits until the cluster has recovered from the last reboot.
func (s *step) finishReboots() {
	if s.inState(cluster.NodeDone) == nil {
		s.end(cluster.PhaseDone, "no node was rebooted")
	} else if s.clearFor(clearTime, cmp.Or(s.o.NodeBlocker(""), s.o.workloadBlocker(s.op), s.o.Volumes), "checking that the cluster is healthy") {
		s.status.Phase = cluster.PhaseRebalancing
		s.status.Message = "spreading the Pods that have no volumes"
	}
}

func (s *step) rebalance() {
	message := "the nodes were rebooted"
	if s.inState(cluster.NodeSkipped) != nil {
		message = "some nodes were rebooted, and the others were skipped"
	}
	switch {
	case s.o.RebalanceError != nil:
		s.end(cluster.PhaseDone, fmt.Sprintf(`%s, but the Pods were not spread again (%v); run "skein rebalance"`, message, s.o.RebalanceError))
	case s.o.Rebalanced:
		s.end(cluster.PhaseDone, message)
	case s.o.Now.Sub(s.Timers.waiting) > s.op.Spec.Timeout.Duration:
		s.end(cluster.PhaseDone, message+`, but the Pods are not spread evenly yet; run "skein rebalance"`)
	default:
		s.Rebalance = true
	}
}
