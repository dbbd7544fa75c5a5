package agent

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// peers gives the API access to other agents.
type peers struct {
	*cluster.Cluster
	gossip *gossip.Gossip
}

// Probe probes a node from this node.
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

// Health returns each node's health according to gossip.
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
			CPU: fraction(m.Meta.Load.CPU), Memory: fraction(m.Meta.Load.Memory), Disk: fraction(m.Meta.Load.Disk),
		}
		out[m.Name] = h
	}
	return out
}

func fraction(p gossip.Permille) float64 { return float64(p) / 1000 }

// nodeDown reports whether gossip suspects that a node has failed.
func (a *Agent) nodeDown(name string) bool {
	m, ok := a.gossip.Member(name)
	return ok && m.State != gossip.StateAlive
}

// nodeLoad returns the CPU or memory usage that a node gossips, whichever is higher.
func (a *Agent) nodeLoad(name string) (float64, bool) {
	m, ok := a.gossip.Member(name)
	if !ok || m.State != gossip.StateAlive {
		return 0, false
	}
	return max(fraction(m.Meta.Load.CPU), fraction(m.Meta.Load.Memory)), true
}

// suspect reports to the leader that this node suspects another, or no longer does.
func (a *Agent) suspect(r gossip.Report) {
	a.cluster.Suspect(&skeinv1.SuspectRequest{
		Node: r.Node, Epoch: r.Incarnation, Cleared: r.Cleared, View: r.View, SilentMs: r.Silent.Milliseconds(),
		MachineSilent: r.HostSilent,
	})
}

// throttles returns the throttles that this node applies as the leader.
func (a *Agent) throttles() []backend.Throttle {
	var out []backend.Throttle
	for _, b := range a.leader.Throttles() {
		out = append(out, backend.Throttle(b))
	}
	return out
}

// prober probes a node, either directly or through a helper node.
type prober struct{ agent *Agent }

func (p prober) Probe(ctx context.Context, helper, node string, epoch uint64) (skeinv1.ProbeResult, error) {
	addr, ok := p.agent.cluster.Addr(node)
	if !ok {
		return 0, fmt.Errorf("probe node %s: address unknown", node)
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

// Answers reports whether a node's agent responds to an RPC from this node.
func (p prober) Answers(ctx context.Context, node string) bool {
	_, err := p.agent.cluster.Client(node).Leader(ctx, &skeinv1.LeaderRequest{})
	return err == nil
}

// watchKeys keeps the gossip keys and the recorded stored format in sync with the cluster's
// keyring.
func (a *Agent) watchKeys(ctx context.Context) error {
	watch := a.replica.Store().Changed(state.Selector{Kind: object.KindKeyring})
	defer watch.Close()
	for {
		if err := a.applyKeys(); err != nil {
			a.log.Error("cannot apply gossip keys", "err", err)
		}
		if err := a.format.Persist(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		}
	}
}

func (a *Agent) applyKeys() error {
	keys, err := bootstrap.GossipKeys(a.replica.Store())
	if err != nil || len(keys) == 0 {
		return err
	}
	return errors.Join(a.id.SetGossipKeys(keys), a.gossip.SetKeys(keys))
}

// joinGossip contacts the other nodes and imports the demo images, if they are enabled. It then
// blocks until ctx is done.
func (a *Agent) joinGossip(ctx context.Context) error {
	addrs := a.seeds(ctx) // configured addresses go first, because each stale address costs seconds
	for _, p := range a.cluster.Peers() {
		addrs = append(addrs, p.Addr.String())
	}
	if len(addrs) > 0 {
		if n, err := a.gossip.Join(ctx, addrs); n == 0 && err != nil && ctx.Err() == nil {
			a.log.Warn("cannot reach any other node; retrying", "err", err)
		}
	}
	if a.cfg.DemoImages {
		if err := a.importDemoImages(ctx); err != nil && ctx.Err() == nil {
			a.log.Warn("cannot import demo images", "err", err)
		}
	}
	<-ctx.Done()
	return nil
}

// nodeFormat returns the newest stored format that a node supports, and whether the node is alive.
func (a *Agent) nodeFormat(name string) (format uint32, alive bool) {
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
