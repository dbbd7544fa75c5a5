package maintenance

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object/cluster"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An Observation is the state of the cluster that a step is based on. It must be made after the
// Operation was read. Its texts are reasons to wait, and are empty if nothing is wrong.
type Observation struct {
	Now    time.Time // on the monotonic clock
	Wall   time.Time
	Leader string
	Nodes  map[string]Node // all members of the cluster
	Voters int
	Quorum string // why the set of voters is about to change
	Trial  string // describes a trial of a release that is not stuck
	// Volumes describes a replica or a mirror that is not in sync. For a replacement of mirror
	// processes, it covers only mirrored volumes, and also those that are not served or are moving.
	Volumes string
	// Degraded has the workloads that have fewer ready Pods than desired.
	Degraded map[string]Readiness
	// Rebalanced is set once the rebalance that a Decision requested has ended.
	Rebalanced bool
	// RebalanceError is set if that rebalance failed.
	RebalanceError error
}

// Readiness counts the Pods of a workload.
type Readiness struct{ Ready, Desired int }

// A Node is the state of one node.
type Node struct {
	Report  *skeinv1.HostReport // nil if the node did not respond
	Problem string              // why the node is not healthy
	Drain   string              // the reason of its drain request

	// MirrorUsers has the Pods with mirrored volumes, as NAMESPACE/NAME, and whether each is ready.
	// It is set only if the node's mirror process is yet to be replaced, and Budget then refers to it.
	MirrorUsers map[string]bool

	// The remaining fields are set for a node that is draining.
	Moving      string          // a Pod, a volume or an address that is still leaving
	Budget      string          // a budget that the loss of the remaining Pods would violate
	Departure   zones.Departure // from the DNS records
	Replaceable bool            // it is a voter, and another node can take that role
}

// Names returns the sorted names of the nodes.
func (o *Observation) Names() []string { return slices.Sorted(maps.Keys(o.Nodes)) }

// NodeBlocker describes a node that is down or may go down, or returns "". The node named except
// only has to respond and be idle.
func (o *Observation) NodeBlocker(except string) string {
	for _, name := range o.Names() {
		switch n := o.Nodes[name]; {
		case n.Report == nil:
			return "node " + name + " is not responding"
		case n.Report.GetBusy():
			return "node " + name + " is still being rebooted or upgraded"
		case name == except:
		case n.Problem != "":
			return n.Problem
		case n.Drain != "":
			return "node " + name + " is being drained"
		}
	}
	return ""
}

// workloadBlocker describes a workload that has fewer ready Pods than both its desired number and
// its number at the start of the operation, or returns "".
func (o *Observation) workloadBlocker(op *cluster.Operation) string {
	for _, name := range slices.Sorted(maps.Keys(o.Degraded)) {
		now := o.Degraded[name]
		if before, degraded := op.Status.Degraded[name]; !degraded || now.Ready < before {
			return fmt.Sprintf("%s has %d of %d Pods ready", name, now.Ready, now.Desired)
		}
	}
	return ""
}
