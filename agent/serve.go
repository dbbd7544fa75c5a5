package agent

import (
	"context"
	"net"
	"slices"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/cluster/watchdog"
	"github.com/skein-dev/skein/consensus"
)

// serveNodes serves other agents and joining nodes.
func (a *Agent) serveNodes(ctx context.Context) error {
	return a.api.ServeNodes(ctx, a.ports.Mux.Listener(identity.ProtoNode), a.ports.Mux.Listener(identity.ProtoJoin))
}

// serveClients serves the client API on the network port and the local socket.
func (a *Agent) serveClients(ctx context.Context) error {
	var socket func(context.Context) (net.Listener, error)
	if a.cfg.Socket != "" {
		socket = func(ctx context.Context) (net.Listener, error) {
			return a.cfg.Host.Network.ListenLocal(ctx, a.cfg.Socket)
		}
	}
	return a.api.ServeClients(ctx, a.ports.Mux.Listener(identity.ProtoClient), socket)
}

// electingItself reports whether this node is the only voter and does not lead a complete cluster
// yet. That depends on no other node, so "systemctl start" can wait for it, and the next command
// finds a leader even on a slow host.
func (a *Agent) electingItself() bool {
	if !a.raft.Running() || bootstrap.Unseeded(a.cfg.DataDir) {
		return true
	}
	members, _, err := a.raft.Members()
	otherVoter := func(m consensus.Member) bool { return m.Voter && m.Name != a.cfg.Name }
	return err == nil && !slices.ContainsFunc(members, otherVoter) && !a.raft.IsLeader()
}

// watchdog sends heartbeats to the shim for as long as the agent is responsive.
func (a *Agent) watchdog(ctx context.Context) error {
	return watchdog.Run(ctx, watchdog.Config{Notify: a.cfg.Heartbeat, Socket: a.cfg.Socket, Starting: a.electingItself, Logger: a.log, Check: func() {
		a.gossip.Members()
		a.cluster.LeaderChanged()
	}})
}
