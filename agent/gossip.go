package agent

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/bootstrap"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/gossip"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// peers reaches other agents for the API.
type peers struct {
	*cluster.Cluster
	gossip *gossip.Gossip
}

// Probe tries to reach a node from here.
func (p peers) Probe(ctx context.Context, node string, addr netip.AddrPort, _ uint64) skeinv1.ProbeResult {
	switch p.gossip.Probe(ctx, node, addr).Outcome {
	case gossip.Alive:
		return skeinv1.ProbeResult_PROBE_RESULT_ALIVE
	case gossip.AgentGone:
		return skeinv1.ProbeResult_PROBE_RESULT_AGENT_GONE
	case gossip.Silent:
		return skeinv1.ProbeResult_PROBE_RESULT_SILENT
	case gossip.Unknown:
	}
	return skeinv1.ProbeResult_PROBE_RESULT_UNSPECIFIED
}

// Health is what gossip says of each node.
func (p peers) Health() map[string]backend.Health {
	voters := map[string]bool{}
	if members, _, err := p.Consensus().Node.Members(); err == nil {
		for _, m := range members {
			voters[m.Name] = m.Voter
		}
	}
	out := map[string]backend.Health{}
	for _, m := range p.gossip.Members() {
		h := backend.Health{
			State: m.State.String(), Voter: voters[m.Name] || p.Votes(m.Name), Seen: m.Since,
			CPU: share(m.Meta.Load.CPU), Memory: share(m.Meta.Load.Memory), Disk: share(m.Meta.Load.Disk),
		}
		out[m.Name] = h
	}
	return out
}

func share(p gossip.Permille) float64 { return float64(p) / 1000 }

// loadOf tells how busy a node is, by its own word.
func (a *Agent) loadOf(name string) (float64, bool) {
	m, ok := a.gossip.Member(name)
	if !ok || m.State != gossip.StateAlive {
		return 0, false
	}
	return max(share(m.Meta.Load.CPU), share(m.Meta.Load.Memory)), true
}

// suspect tells the leader that this node misses another, or does so no more.
func (a *Agent) suspect(r gossip.Report) {
	a.cluster.Suspect(&skeinv1.SuspectRequest{
		Node: r.Node, Epoch: r.Incarnation, Cleared: r.Cleared, View: r.View, SilentMs: r.Silent.Milliseconds(),
		MachineSilent: r.MachineSilent,
	})
}

// throttles is what this node holds back as the leader.
func (a *Agent) throttles() []backend.Throttle {
	var out []backend.Throttle
	for _, b := range a.duties.Throttles() {
		out = append(out, backend.Throttle(b))
	}
	return out
}

// prober asks helpers, and this node, to reach another.
type prober struct{ agent *Agent }

func (p prober) Probe(ctx context.Context, helper, node string, epoch uint64) (skeinv1.ProbeResult, error) {
	addr, ok := p.agent.cluster.Addr(node)
	if !ok {
		return 0, fmt.Errorf("probe node %s: its address is not known", node)
	}
	res, err := p.agent.cluster.Client(helper).Probe(ctx, &skeinv1.ProbeRequest{Node: node, Addr: addr.String(), Epoch: epoch})
	return res.GetResult(), err
}

func (p prober) ProbeSelf(ctx context.Context, node string, epoch uint64) skeinv1.ProbeResult {
	addr, ok := p.agent.cluster.Addr(node)
	if !ok {
		return skeinv1.ProbeResult_PROBE_RESULT_UNSPECIFIED
	}
	return p.agent.peers.Probe(ctx, node, addr, epoch)
}

// Answers tells whether the agent of a node answers a call from here.
func (p prober) Answers(ctx context.Context, node string) bool {
	_, err := p.agent.cluster.Client(node).Leader(ctx, &skeinv1.LeaderRequest{})
	return err == nil
}

// watchKeys hands gossip the keys that the cluster has agreed on.
func (a *Agent) watchKeys(ctx context.Context) error {
	watch := a.replica.Store().Changed(state.Selector{Kind: object.KindKeyring})
	defer watch.Close()
	for {
		if err := a.useKeys(); err != nil {
			a.log.Error("cannot use the gossip keys", "err", err)
		}
		if err := a.format.Keep(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		}
	}
}

func (a *Agent) useKeys() error {
	keys, err := bootstrap.GossipKeys(a.replica.Store())
	if err != nil || len(keys) == 0 {
		return err
	}
	return errors.Join(a.id.SetGossipKeys(keys), a.gossip.SetKeys(keys))
}

// enter finds the others by gossip, and once the cluster is there tells the
// operator and brings in the images that this program carries.
func (a *Agent) enter(ctx context.Context) error {
	addrs := a.seeds(ctx) // what was said last comes first: an address that has no node any more costs seconds
	for _, p := range a.cluster.Peers() {
		addrs = append(addrs, p.Addr.String())
	}
	if len(addrs) > 0 {
		if n, err := a.gossip.Join(ctx, addrs); n == 0 && err != nil && ctx.Err() == nil {
			a.log.Warn("no other node answers; trying on", "err", err)
		}
	}
	if a.cfg.DemoImages {
		if err := a.bringDemo(ctx); err != nil && ctx.Err() == nil {
			a.log.Warn("cannot keep the images that are carried along", "err", err)
		}
	}
	<-ctx.Done()
	return nil
}

// formatOf is the newest format that another node reads, if it is there.
func (a *Agent) formatOf(name string) (format uint32, alive bool) {
	m, ok := a.gossip.Member(name)
	return m.Meta.Format, ok && m.State == gossip.StateAlive
}

// gossipPeers lists all other nodes.
func (a *Agent) gossipPeers() []gossip.Peer {
	var out []gossip.Peer
	for _, p := range a.cluster.Peers() {
		out = append(out, gossip.Peer(p))
	}
	return out
}
