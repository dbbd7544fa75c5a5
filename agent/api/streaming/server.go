// Package streaming provides access to containers on any node: exec, attach, file copies, port
// forwarding, logs and resource usage. It also streams the routers' logs, and queries the
// nodes' archives of logs and Events.
package streaming

import (
	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Server serves the container APIs.
type Server struct{ *backend.Server }

// New returns a Server.
func New(b *backend.Server) *Server { return &Server{b} }

// RegisterContainers registers the container service for clients.
func (s *Server) RegisterContainers(server *connect.Server) {
	skeinv1connect.RegisterInsideServiceHandler(server, &insideHandler{Server: s})
	skeinv1connect.RegisterRouterLogServiceHandler(server, routerLogHandler{s})
}

// RegisterPeerContainers registers the container service for other agents.
func (s *Server) RegisterPeerContainers(server *connect.Server) {
	skeinv1connect.RegisterInsidePeerServiceHandler(server, &InsidePeerHandler{Server: s})
	skeinv1connect.RegisterHistoryPeerServiceHandler(server, historyHandler{s})
	skeinv1connect.RegisterRouterLogPeerServiceHandler(server, routerLogHandler{s})
}
