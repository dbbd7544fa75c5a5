// Package images answers people and nodes about the images of the cluster: which there are and
// what their names mean, how they come here and go, and how pulls get on.
package images

import (
	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/imagecopies"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A Server answers about images.
type Server struct {
	*backend.Server
	replicator *imagecopies.Replicator
}

// New returns a Server.
func New(b *backend.Server) *Server {
	s := &Server{Server: b}
	s.replicator = imagecopies.NewReplicator(imagecopies.Config{
		Store: func() *state.Store { return b.Cfg.Consensus.Store() }, Copy: s.copyTo, Logger: b.Log,
	})
	return s
}

// RegisterImages has server answer what people ask of images.
func (s *Server) RegisterImages(server *connect.Server) {
	skeinv1connect.RegisterImageServiceHandler(server, &imageHandler{Server: s})
}

// RegisterImagesToNodes has server answer what other agents ask of images here.
func (s *Server) RegisterImagesToNodes(server *connect.Server) {
	skeinv1connect.RegisterImagePeerServiceHandler(server, &imagePeerHandler{Server: s})
	skeinv1connect.RegisterLayerServiceHandler(server, &LayerHandler{Server: s})
}
