// Package images serves the image APIs for clients and nodes: listing, resolving, pushing, pulling
// and removing images, and reporting pull progress.
package images

import (
	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/node/imagecopies"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Server serves the image APIs.
type Server struct {
	*backend.Server
	replicator *imagecopies.Replicator
	expiry     expiryGuard
}

// New returns a Server.
func New(b *backend.Server) *Server {
	s := &Server{Server: b}
	s.replicator = imagecopies.NewReplicator(imagecopies.Config{
		Store: func() *state.Store { return b.Cfg.Consensus.Store() }, Copy: s.copyTo, Logger: b.Log,
	})
	return s
}

// RegisterImages registers the image service for clients.
func (s *Server) RegisterImages(server *connect.Server) {
	skeinv1connect.RegisterImageServiceHandler(server, &imageHandler{Server: s})
}

// RegisterPeerImages registers the image services for other agents.
func (s *Server) RegisterPeerImages(server *connect.Server) {
	skeinv1connect.RegisterImagePeerServiceHandler(server, &imagePeerHandler{Server: s})
	skeinv1connect.RegisterLayerServiceHandler(server, &LayerHandler{Server: s})
}
