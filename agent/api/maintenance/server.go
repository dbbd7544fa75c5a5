// Package maintenance serves the calls that start, abort and show rolling upgrades and reboots, and
// the calls between the leader and the hosts. It also observes the cluster for the leader's
// controller, which makes the decisions.
package maintenance

import (
	"context"
	"io"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A Host is this node's part of an operation.
type Host interface {
	Inspect(ctx context.Context, req *skeinv1.InspectHostRequest) (*skeinv1.HostReport, error)
	Command(ctx context.Context, c *skeinv1.HostCommand) error
	StorePackage(checksum string, size int64, r io.Reader) error
	OpenPackage(checksum string) (io.ReadCloser, error)
}

// Server implements MaintenanceService, MaintenancePeerService and the leader's view of the cluster.
type Server struct {
	*backend.Server
	// Host must be set before the first call.
	Host Host
}

// New returns a Server.
func New(b *backend.Server) *Server { return &Server{Server: b} }

// Register registers MaintenanceService.
func (s *Server) Register(server *connect.Server) {
	skeinv1connect.RegisterMaintenanceServiceHandler(server, s)
}

// RegisterPeer registers MaintenancePeerService.
func (s *Server) RegisterPeer(server *connect.Server) {
	skeinv1connect.RegisterMaintenancePeerServiceHandler(server, peerHandler{s})
}

// requireLeader returns an error unless this node leads a cluster that supports operations.
func (s *Server) requireLeader() error {
	if !s.Cfg.Consensus.IsLeader() {
		return backend.ErrNotLeader
	}
	return nil
}

func refusal(hint, format string, args ...any) error {
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, format+"; nothing was changed", args...)
}
