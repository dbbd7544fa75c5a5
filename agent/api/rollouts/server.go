// Package rollouts serves the rollout API: the status and history of a workload's revisions, and
// the commands that choose which revision runs.
package rollouts

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Server serves the rollout API.
type Server struct {
	*backend.Server
	// CheckRelease does a dry run of a release as the caller. If nil, releases are refused.
	CheckRelease func(ctx context.Context, req *skeinv1.ApplyRequest, remove []state.Key) (*releases.Checked, error)
	// CheckImages is passed to undos. See undocheck.Request.
	CheckImages func(ctx context.Context, namespace string, images []release.Image) error
}

// New returns a Server.
func New(b *backend.Server) *Server { return &Server{Server: b} }

// RegisterRollouts registers the rollout service.
func (s *Server) RegisterRollouts(server *connect.Server) {
	skeinv1connect.RegisterRolloutServiceHandler(server, &handler{Server: s})
}

// describe describes a revision with its Pods and events.
func (s *Server) describe(revision *state.Row) (string, error) {
	store := s.Cfg.Consensus.Store()
	return printer.Describe(revision, printer.Related{
		Events: s.Store.EventsAbout(revision.Key.Namespace, revision.UID),
		Pods:   store.List(object.KindPod, revision.Key.Namespace, object.OwnerIndex(revision.UID)),
	}, s.Cfg.Now())
}
