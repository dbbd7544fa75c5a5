package maintenance

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/cluster"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A node replaces its mirror process on one command, and restarts the affected Pods in place. It is
// not drained, so a replacement that ends early leaves nothing to undo.

// replace takes a step of a replacement. instructed may be nil.
func (s *step) replace(instructed *cluster.NodeProgress) {
	next := s.inState(cluster.NodePending)
	switch {
	case instructed != nil:
		s.awaitReplacement(instructed)
	case s.status.Phase == cluster.PhaseAborting:
		s.end(cluster.PhaseAborted, "no further mirror process is replaced")
	case next != nil && s.awaitsTrial():
	case next != nil:
		s.startReplacement(next)
	case s.clearFor(clearTime, s.replacementBlocker(), "checking that the cluster is healthy"):
		s.end(cluster.PhaseDone, "the old mirror processes have exited, and the mirrored volumes are in sync")
	}
}

// replacementBlocker describes why no mirror process may stop now, or returns "".
func (s *step) replacementBlocker() string {
	return cmp.Or(s.o.NodeBlocker(""), s.o.Volumes, s.o.workloadBlocker(s.op))
}

// processUnknown describes a node that cannot report the version of its mirror process, or returns "".
func (s *step) processUnknown(name string) string {
	switch report := s.o.Nodes[name].Report; {
	case report == nil:
		return "node " + name + " is not responding"
	case report.GetMirrorProcessUnknown():
		return "node " + name + " is connecting to its mirror process"
	}
	return ""
}

func (s *step) startReplacement(n *cluster.NodeProgress) {
	node := s.o.Nodes[n.Name]
	unknown := s.processUnknown(n.Name)
	if unknown == "" && node.Report.GetOldMirrorProcess() == "" { // it has exited in the meantime
		n.State = cluster.NodeSkipped
		return
	}

	// The primaries on other nodes need a leader in order to continue without this node's copies.
	blocker := cmp.Or(unknown, s.replacementBlocker(), node.Budget, s.o.Quorum)
	if !s.clearFor(clearTime, blocker, "checking that the cluster is healthy") {
		return
	}

	unready := func(pod string) bool { return !node.MirrorUsers[pod] }
	n.Pods = slices.DeleteFunc(slices.Sorted(maps.Keys(node.MirrorUsers)), unready)
	s.instruct(n, cluster.NodeInstructed, skeinv1.HostAction_HOST_ACTION_REPLACE_MIRROR_PROCESS)
	if command := s.Commands[n.Name]; command != nil {
		command.TimeoutSeconds = int64(math.Ceil(s.op.Spec.Timeout.Seconds()))
	}
}

// awaitReplacement waits for the new process, and then until the volumes and Pods have recovered.
func (s *step) awaitReplacement(n *cluster.NodeProgress) {
	node := s.o.Nodes[n.Name]
	switch unknown := s.processUnknown(n.Name); {
	case node.Report.GetBusy():
		s.wait("node " + n.Name + " is stopping its mirror process and the Pods that use it")
	case s.failure(n) != "":
		s.fail(n, s.failure(n))
	case unknown != "":
		s.Timers.clear = time.Time{}
		s.wait(unknown)
	case node.Report.GetOldMirrorProcess() != "": // the command did not arrive, or the agent has restarted
		n.State = cluster.NodePending
	case s.status.Phase == cluster.PhaseAborting,
		s.clearFor(clearTime, cmp.Or(s.o.Volumes, unreadyPod(n, node)), "checking that the volumes and Pods have recovered"):
		n.State = cluster.NodeDone
		s.status.Message = ""
	}
}

// unreadyPod describes a Pod that the replacement has restarted and that is not ready again, or
// returns "".
func unreadyPod(n *cluster.NodeProgress, node Node) string {
	for _, pod := range n.Pods {
		if ready, exists := node.MirrorUsers[pod]; exists && !ready {
			return "pod " + pod + " is not ready"
		}
	}
	return ""
}
