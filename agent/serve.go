package agent

import (
	"context"
	"net"

	"github.com/skein-dev/skein/agent/identity"
	"github.com/skein-dev/skein/agent/watchdog"
)

// serveNodes answers other agents, and machines that want to join.
func (a *Agent) serveNodes(ctx context.Context) error {
	return a.api.ServeNodes(ctx, a.ports.Mux.Listener(identity.ProtoNode), a.ports.Mux.Listener(identity.ProtoJoin))
}

// servePeople answers people, by the port and by the local socket.
func (a *Agent) servePeople(ctx context.Context) error {
	var socket func(context.Context) (net.Listener, error)
	if a.cfg.Socket != "" {
		socket = func(ctx context.Context) (net.Listener, error) {
			return a.cfg.Host.Network.ListenLocal(ctx, a.cfg.Socket)
		}
	}
	return a.api.ServePeople(ctx, a.ports.Mux.Listener(identity.ProtoPeople), socket)
}

// watchdog tells the shim for as long as this agent gets on that it is well.
func (a *Agent) watchdog(ctx context.Context) error {
	return watchdog.Run(ctx, watchdog.Config{Notify: a.cfg.Heartbeat, Socket: a.cfg.Socket, Logger: a.log, Check: func() {
		a.gossip.Members()
		a.cluster.LeaderChanged()
	}})
}
