// Package failover predicts what the loss of a node would do to the quorum, the workloads, the
// volumes and the addresses that a provider routes. It has few rules of its own: it takes the steps of
// a failover on a snapshot of the cache, and asks the planners, the scheduler, preemption and the
// volume controller at each step.
package failover

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/preemption"
	"github.com/skein-dev/skein/agent/leader/volume/replica/forecast"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/node/imagecopies"
	"github.com/skein-dev/skein/consensus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The outcomes for a workload, from best to worst.
const (
	Continues   = "continues"
	Interrupted = "interrupted"
	Down        = "down"
)

// The outcomes for a Pod.
const (
	Moves = "moves"
	Waits = "waits"
	Ends  = "ends"
	Stays = "stays"
)

// The data of a volume that is lost, from best to worst.
const (
	LossNone         = "none"
	LossSinceReplica = "since-replica"
	LossSinceBackup  = "since-backup"
	LossAll          = "all"
)

// addNode is the fix for a lack of nodes.
const addNode = "skein cluster up EXISTING_HOST NEW_HOST"

// A Request selects the failures to predict.
type Request struct {
	Nodes []string // empty means all nodes that are not lost
	// Impaired lists voters that are ready but cannot vote, for example because their disk is hung.
	Impaired []string
}

// A Snapshot holds controllers that are not running, on a cache that no other goroutine uses.
type Snapshot struct {
	*controller.Term
	Owners     workload.Planners
	Preemption *preemption.Controller
	Volumes    *forecast.Forecast
	Members    []consensus.Member
}

// A predictor holds what the predictions for all nodes share.
type predictor struct {
	Snapshot
	impaired  []string
	images    *imagecopies.Inventory
	workloads map[subject]*census
	routes    routes
}

// A census counts the Pods of a workload before the failure.
type census struct{ pods, ready int }

// Predict returns the effects of the failure of each requested node, worst first. It ignores nodes
// that do not exist.
func Predict(ctx context.Context, s Snapshot, req Request) (*skeinv1.PredictFailoverResponse, error) {
	p, err := newPredictor(s, req.Impaired)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.PredictFailoverResponse{}
	for _, name := range slices.Sorted(maps.Keys(s.Cache.Nodes)) {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if slices.Contains(req.Nodes, name) || len(req.Nodes) == 0 && !s.Cache.Nodes[name].Lost() {
			out.Nodes = append(out.Nodes, p.predict(name))
		}
	}
	slices.SortStableFunc(out.Nodes, func(a, b *skeinv1.NodeFailover) int {
		return cmp.Compare(min(b.GetProblems(), 1), min(a.GetProblems(), 1))
	})
	return out, nil
}

func newPredictor(s Snapshot, impaired []string) (*predictor, error) {
	images, err := imagecopies.Read(s.Store)
	if err != nil {
		return nil, err
	}
	p := &predictor{Snapshot: s, impaired: impaired, images: images, workloads: map[subject]*census{}}
	if p.routes, err = readRoutes(s.Store); err != nil {
		return nil, err
	}
	for _, pod := range s.Cache.Pods {
		p.count(pod)
	}
	s.UpdateLoads()
	return p, nil
}

func (p *predictor) count(pod *cache.Pod) {
	if !pod.Active() {
		return
	}
	key := p.subjectOf(pod)
	if p.workloads[key] == nil {
		p.workloads[key] = &census{}
	}

	p.workloads[key].pods++
	if p.serves(pod) {
		p.workloads[key].ready++
	}
}

// serves reports whether a Pod is ready on a node that is not known to be failing.
func (p *predictor) serves(pod *cache.Pod) bool { return pod.Ready && !p.Cache.IsSuspect(pod.Node) }

func (p *predictor) predict(node string) *skeinv1.NodeFailover {
	out := &skeinv1.NodeFailover{Node: node, Quorum: p.quorum(node)}
	l := newLoss(p, node)
	l.simulate(out.GetQuorum().GetKept())
	if !out.GetQuorum().GetKept() {
		out.Problems++
	}
	out.Workloads = l.describeWorkloads()
	out.Volumes = l.describeVolumes()
	out.Unaffected = int32(len(p.workloads) - len(out.GetWorkloads()))
	for _, w := range out.GetWorkloads() {
		if w.GetProblem() {
			out.Problems++
		}
	}
	for _, v := range out.GetVolumes() {
		if v.GetProblem() {
			out.Problems++
		}
	}
	out.Addresses = append(p.describeAddresses(out), p.describeRestrictedPorts(out.GetNode())...)
	for _, a := range out.GetAddresses() {
		if a.GetProblem() {
			out.Problems++
		}
	}
	return out
}

// quorum reports whether a majority of the voters works without a node.
func (p *predictor) quorum(node string) *skeinv1.QuorumFailover {
	q := &skeinv1.QuorumFailover{}
	var down []string
	for _, m := range p.Members {
		if !m.Voter {
			continue
		}
		switch n := p.Cache.Nodes[m.Name]; {
		case m.Name == node:
		case n == nil || !n.Place.Ready || p.Cache.IsSuspect(m.Name) || slices.Contains(p.impaired, m.Name):
			down = append(down, m.Name)
		default:
			q.Remaining++
		}
		q.Voters++
	}
	q.Kept = q.GetRemaining() > q.GetVoters()/2
	q.Summary = fmt.Sprintf("%d of %d voters remain", q.GetRemaining(), q.GetVoters())
	if p.Cache.Nodes[node].Lost() {
		q.Summary += "; " + node + " is already lost"
	}
	switch {
	case q.GetKept():
		return q
	case len(down) > 0:
		slices.Sort(down)
		q.Summary += " (already unavailable: " + strings.Join(down, ", ") + ")"
		q.Fix = "skein explain node/" + down[0]
	case len(p.Cache.Nodes) < 3:
		q.Summary = node + " is the only voter, because a cluster needs three nodes to tolerate a failure"
		q.Fix = addNode
	default:
		q.Summary = "too few other nodes are voters"
		q.Fix = "skein status"
	}
	q.Summary += "; without a leader, changes are rejected and no Pod is replaced"
	return q
}
