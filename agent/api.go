package agent

import (
	"context"
	"net"

	"github.com/skein-dev/skein/agent/auth/identity"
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
