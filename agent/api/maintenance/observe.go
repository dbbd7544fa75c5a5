package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/maintenance"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/consensus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A voter counts toward the quorum if it is within these limits.
const (
	maxVoterSilence = 3 * time.Second
	maxVoterLag     = 1000 // log entries
)

// Observe returns the state of the cluster, with a new ticket from each node that responds. Only the
// leader's controller may call it, because it voids the earlier tickets.
func (s *Server) Observe(ctx context.Context, op *cluster.Operation) (*maintenance.Observation, error) {
	return s.observe(ctx, op, &skeinv1.InspectHostRequest{NewTicket: true})
}

func (s *Server) observe(ctx context.Context, op *cluster.Operation, req *skeinv1.InspectHostRequest) (*maintenance.Observation, error) {
	reports := s.inspectAll(ctx, req) // first, because it takes time
	members, _, err := s.Cfg.Consensus.Members()
	if err != nil {
		return nil, err
	}
	voters := map[string]bool{}
	for _, m := range members {
		if m.Voter {
			voters[m.Name] = true
		}
	}
	o := &maintenance.Observation{Now: time.Now(), Wall: s.Cfg.Now(), Leader: s.Cfg.Name, Nodes: map[string]maintenance.Node{}, Voters: len(voters)}
	eligible := 0
	health := s.Cfg.Peers.Health()
	for _, row := range s.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		n := maintenance.Node{Report: reports[node.Name], Problem: nodeProblem(node, reports[node.Name])}
		if n.Problem == "" && (health[node.Name].State == "suspect" || voters[node.Name] && !s.follows(node.Name)) {
			n.Problem = "node " + node.Name + " is not keeping up with the leader"
		}
		if request, _ := core.DrainRequestOf(node); request != nil { // the leader removes an invalid one
			n.Drain = request.Reason
		}
		if node.Labels[object.LabelVoter] != "never" {
			eligible++
		}
		o.Nodes[node.Name] = n
	}
	if o.Voters%2 == 0 || o.Voters < 3 && eligible >= 3 {
		o.Quorum = "the set of voters is changing"
	}
	if t := projectop.RunningTrial(s.Cfg.Consensus.Store(), ""); t != nil {
		o.Trial = t.Reason()
	}
	if o.Degraded, err = s.degradedWorkloads(); err != nil || op == nil || op.Spec.Type == cluster.OperationUpgrade {
		return o, err
	}
	if op.Spec.Type == cluster.OperationReplacement {
		return o, s.observeReplacement(op, o)
	}
	if i := slices.IndexFunc(op.Status.Nodes, func(n cluster.NodeProgress) bool { return n.State == cluster.NodeDraining }); i >= 0 {
		name := op.Status.Nodes[i].Name
		if n, member := o.Nodes[name]; member {
			n.Departure = zones.DepartureOf(s.Cfg.Consensus.Store(), name, o.Wall)
			n.Replaceable = voters[name] && eligible > o.Voters
			if n.Moving, n.Budget, err = s.drainBlockers(name); err != nil {
				return nil, err
			}
			o.Nodes[name] = n
		}
	}
	o.Volumes, err = s.volumeBlocker(len(o.Nodes) - 1)
	return o, err
}

// nodeProblem returns why a node cannot be relied on, or "".
func nodeProblem(node *corev1.Node, report *skeinv1.HostReport) string {
	if core.NodeStatus(node) != "Ready" {
		return "node " + node.Name + " is not ready"
	}
	if info := node.Status.NodeInfo; report != nil && (info.BootID != report.GetBootId() || info.KubeletVersion != report.GetVersion()) {
		return "node " + node.Name + " has not reported its status since it restarted"
	}
	for _, c := range node.Status.Conditions {
		if c.Status == corev1.ConditionTrue && core.EvictsPods(c.Type) && c.Type != core.NodeDiskSlow {
			return "node " + node.Name + " is unhealthy: " + core.ConditionText(c.Type)
		}
	}
	return ""
}

// follows reports whether a voter has the leader's log.
func (s *Server) follows(voter string) bool {
	p, ok := s.Cfg.Consensus.Progress(voter)
	return voter == s.Cfg.Name || ok && p.Behind <= maxVoterLag && time.Since(p.LastContact) < maxVoterSilence
}

// StepDown transfers leadership to another voter.
func (s *Server) StepDown(ctx context.Context) error {
	members, _, err := s.Cfg.Consensus.Members()
	if err != nil {
		return err
	}
	i := slices.IndexFunc(members, func(m consensus.Member) bool { return m.Voter && m.Name != s.Cfg.Name && s.follows(m.Name) })
	if i < 0 {
		return errors.New("no other voter is up to date")
	}
	return s.Cfg.Consensus.TransferLeadership(ctx, members[i].Name)
}

// degradedWorkloads returns the workloads that have fewer ready Pods than desired, except those that
// a trial has stopped.
func (s *Server) degradedWorkloads() (map[string]maintenance.Readiness, error) {
	out := map[string]maintenance.Readiness{}
	for _, k := range object.Kinds() {
		if k.Health == nil || k.PodTemplate == nil || k.Name == object.KindPod {
			continue
		}
		for _, row := range s.Cfg.Consensus.Store().List(k.Name, "", "") {
			obj, decodeErr := object.DecodeAny(row)
			pods, listErr := s.PodsOwnedBy(row.Key.Namespace, row.UID)
			if err := cmp.Or(decodeErr, listErr); err != nil {
				return nil, err
			}
			r := maintenance.Readiness{Desired: k.Health(obj, func() []*corev1.Pod { return pods }).Desired}
			for _, p := range pods {
				switch {
				case core.PodReady(p):
					r.Ready++
				case staysStopped(p):
					r.Desired--
				}
			}
			if r.Ready < r.Desired && projectop.Enclosing(s.Cfg.Consensus.Store(), obj) == nil {
				out[fmt.Sprintf("%s %s/%s", k.Singular, row.Key.Namespace, row.Key.Name)] = r
			}
		}
	}
	return out, nil
}

// staysStopped reports whether a Pod has stopped, and its Compose file says not to start it again, not even
// after a reboot.
func staysStopped(p *corev1.Pod) bool {
	if p.DeletionTimestamp != nil || core.PodCondition(p, corev1.PodReady).Reason != object.ReasonStopped {
		return false
	}
	return slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool { return p.Annotations[object.AnnotationRestart+c.Name] == "no" })
}
