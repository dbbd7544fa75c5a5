package maintenance

import (
	"cmp"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object/cluster"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// stage has all nodes copy and check their packages, before any node changes. The nodes take turns,
// because the writes can stall a slow disk, and a volume can only fail over to a node that works.
func (s *step) stage() {
	var next *cluster.NodeProgress
	for i := range s.status.Nodes {
		n := &s.status.Nodes[i]
		if n.State != cluster.NodePending {
			continue
		}

		staged, refusal := s.checkStaged(n)
		if refusal != "" {
			s.fail(n, refusal)
			return
		}
		if !staged && next == nil {
			next = n
		}
	}
	if next != nil {
		s.stageNode(next)
		return
	}

	s.status.Phase = cluster.PhaseRunning
	s.status.Message = ""
	for i := range s.status.Nodes {
		s.status.Nodes[i].Attempts = 0
	}
}

// checkStaged reports whether a node is ready to install its package, or why it cannot.
func (s *step) checkStaged(n *cluster.NodeProgress) (staged bool, refusal string) {
	report := s.o.Nodes[n.Name].Report
	build := report.GetStaged()
	switch {
	case !takesCommands(report):
		return false, ""
	case report.GetUpgradeRefusal() != "", s.failure(n) != "":
		return false, cmp.Or(report.GetUpgradeRefusal(), s.failure(n))
	case build.GetSha256() != n.Package, n.Ticket == "": // an earlier operation may have checked other settings
		return false, ""
	case build.GetVersion() != s.status.Version:
		return false, fmt.Sprintf("the package contains version %s instead of %s", build.GetVersion(), s.status.Version)
	case build.GetFormat() < report.GetFormat():
		return false, fmt.Sprintf("the package is a downgrade from stored format %d to %d", report.GetFormat(), build.GetFormat())
	}
	return true, ""
}

func takesCommands(report *skeinv1.HostReport) bool {
	return report != nil && !report.GetBusy() && !report.GetStaging()
}

// stageNode has a node copy and check its package, and waits for that.
func (s *step) stageNode(n *cluster.NodeProgress) {
	report := s.o.Nodes[n.Name].Report
	if report == nil {
		s.wait("node " + n.Name + " is not responding")
		return
	}

	s.wait("copying and checking the package on " + n.Name)
	if !s.op.Active() || !takesCommands(report) {
		return
	}

	sources := slices.DeleteFunc(s.o.Names(), func(name string) bool {
		return !slices.Contains(s.o.Nodes[name].Report.GetPackages(), n.Package)
	})
	i := slices.IndexFunc(s.op.Spec.Packages, func(p cluster.Package) bool { return p.SHA256 == n.Package })
	if len(sources) > 0 && i >= 0 {
		n.Ticket = report.GetTicket()
		s.Commands[n.Name] = &skeinv1.HostCommand{
			Ticket: n.Ticket, Action: skeinv1.HostAction_HOST_ACTION_STAGE, Sha256: n.Package, Size: s.op.Spec.Packages[i].Size, Sources: sources,
		}
	} else if s.o.NodeBlocker("") == "" {
		s.fail(n, "no node has its package any more")
	}
}

func (s *step) upgradeNext() {
	n := s.inState(cluster.NodePending)
	if n == nil {
		s.status.Phase = cluster.PhaseSettling
		s.status.Message = ""
		return
	}
	if !s.mayStart(n, cmp.Or(s.o.NodeBlocker(""), s.o.workloadBlocker(s.op))) {
		return
	}
	switch report := s.o.Nodes[n.Name].Report; {
	case report.GetVersion() == s.status.Version: // upgraded by hand
		n.State = cluster.NodeDone
	case report.GetStaged().GetSha256() != n.Package:
		s.fail(n, "its package is no longer staged")
	default:
		n.From = report.GetVersion()
		n.Changed = true
		s.instruct(n, cluster.NodeInstructed, skeinv1.HostAction_HOST_ACTION_INSTALL)
	}
}

// awaitInstallation waits for the outcome of an installation or its reversal.
func (s *step) awaitInstallation(n *cluster.NodeProgress) {
	report := s.o.Nodes[n.Name].Report
	reverting := n.State == cluster.NodeReverting
	switch working := report == nil || report.GetBusy(); {
	case report == nil && s.status.Message != "": // its agent is restarting
		s.wait(s.status.Message)
	case working && (reverting || s.failure(n) != ""):
		s.wait("node " + n.Name + " is returning to " + n.From)
	case working:
		s.wait("node " + n.Name + " is starting " + s.status.Version)
	case s.failure(n) != "" && s.status.Phase == cluster.PhaseAborting && !reverting:
		n.State = cluster.NodeFailed
		n.Changed = report.GetVersion() != n.From
	case s.failure(n) != "":
		n.Changed = report.GetVersion() != n.From
		s.fail(n, s.failure(n))
	case report.GetVersion() != n.From: // the installation has succeeded, or the reversal has not begun
		n.State = cluster.NodeDone
		s.status.Message = ""
	case reverting:
		n.State = cluster.NodeReverted
		n.Changed = false
		s.status.Message = ""
	default: // the command did not arrive, and its ticket is now void
		n.State = cluster.NodePending
		n.Changed = false
	}
}

// settle makes an upgrade final once the cluster has been healthy for long enough.
func (s *step) settle() {
	settle := s.op.Spec.Settle.Duration
	reason := "all nodes run " + s.status.Version + "; the upgrade becomes final when the cluster has been healthy for " + duration.HumanDuration(settle)
	if s.clearFor(settle, cmp.Or(s.o.NodeBlocker(""), s.o.workloadBlocker(s.op)), reason) {
		s.end(cluster.PhaseDone, "all nodes run "+s.status.Version)
	}
}

// revertNext returns one upgraded node to its previous build. It begins with an unhealthy node,
// which would otherwise block the others, and does not wait for workloads, which the new build may
// have broken.
func (s *step) revertNext() {
	n := cmp.Or(
		s.pick(func(n *cluster.NodeProgress) bool { return n.Changed && s.o.Nodes[n.Name].Problem != "" }),
		s.pick(func(n *cluster.NodeProgress) bool { return n.Changed }),
	)
	if n == nil {
		s.end(cluster.PhaseAborted, "all nodes run their previous version")
		return
	}
	switch report := s.o.Nodes[n.Name].Report; {
	case report != nil && !report.GetBusy() && report.GetVersion() == n.From:
		n.State = cluster.NodeReverted
		n.Changed = false
	case !s.mayStart(n, s.o.NodeBlocker(n.Name)):
	case report.GetPreviousVersion() != n.From:
		s.fail(n, "it no longer has a copy of "+n.From+"; install that version by hand")
	default:
		s.instruct(n, cluster.NodeReverting, skeinv1.HostAction_HOST_ACTION_REVERT)
	}
}

// needsTidying reports whether an operation that is not active still needs steps.
func needsTidying(op *cluster.Operation) bool {
	return op != nil && op.Spec.Type == cluster.OperationUpgrade && !op.Status.Cleaned
}

// tidy deletes the files of an upgrade that has ended. A node that misses the command keeps them
// until the next upgrade.
func (s *step) tidy() {
	if s.op.Reversible() {
		s.resumeIfUpgraded()
		return
	}
	if !needsTidying(s.op) {
		return
	}
	for _, n := range s.o.Nodes {
		if n.Report.GetStaging() {
			return
		}
	}
	for name, n := range s.o.Nodes {
		if n.Report != nil {
			s.Commands[name] = &skeinv1.HostCommand{Ticket: n.Report.GetTicket(), Action: skeinv1.HostAction_HOST_ACTION_DISCARD}
		}
	}
	s.status.Cleaned = true
}

// resumeIfUpgraded continues an upgrade that has stopped if all nodes are healthy and have the same
// new version, as when the user has upgraded the rest by hand.
func (s *step) resumeIfUpgraded() {
	if s.op.Spec.Abort || cmp.Or(s.o.NodeBlocker(""), s.o.workloadBlocker(s.op)) != "" {
		return
	}
	version := s.o.Nodes[s.o.Leader].Report.GetVersion()
	for _, n := range s.status.Nodes {
		if n.State != cluster.NodeSkipped && (s.o.Nodes[n.Name].Report.GetVersion() != version || n.Changed && n.From == version) {
			return
		}
	}
	for i := range s.status.Nodes {
		if n := &s.status.Nodes[i]; n.State != cluster.NodeSkipped {
			n.State = cluster.NodeDone
		}
	}
	s.status.Phase = cluster.PhaseSettling
	s.status.Version = version
	s.status.Message = ""
}
