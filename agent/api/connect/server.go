// Package connect is the API of people and their programs, spoken by Connect: it translates
// requests to the verbs of agent/store, and tells how the cluster is and gets on.
package connect

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/api/rollouts"
	"github.com/skein-dev/skein/agent/api/snapshots"
	"github.com/skein-dev/skein/agent/api/streaming"
	"github.com/skein-dev/skein/agent/diagnose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type (
	streamServer   = streaming.Server
	imageServer    = images.Server
	rolloutServer  = rollouts.Server
	snapshotServer = snapshots.Server
)

// A Server answers people about objects.
type Server struct {
	*backend.Server
	*streamServer
	*imageServer
	*rolloutServer
	*snapshotServer
	Diagnoser *diagnose.Diagnoser
	renders   *renderer
}

// New returns a Server. What is asked of containers and images goes to c and i.
func New(b *backend.Server, c *streaming.Server, i *images.Server) *Server {
	r := rollouts.New(b)
	return &Server{
		Server: b, streamServer: c, imageServer: i, rolloutServer: r, snapshotServer: snapshots.New(b, i), renders: NewRenderer(),
		Diagnoser: diagnose.New(diagnose.Config{
			Backend: b, Containers: c, Images: i, Rollouts: r,
			WatchPulls: func(ctx context.Context) diagnose.PullWatcher { return i.NewPullsOf(ctx) },
		}),
	}
}

// ClusterHandler answers what people ask of objects, and of the cluster.
type ClusterHandler struct {
	*Server
	skeinv1connect.UnimplementedClusterServiceHandler
}

// RegisterObjects has server answer what people ask of objects.
func (s *Server) RegisterObjects(server *connect.Server) {
	skeinv1connect.RegisterClusterServiceHandler(server, &ClusterHandler{Server: s})
	s.RegisterRollouts(server)
	skeinv1connect.RegisterExplainServiceHandler(server, &explainHandler{Server: s})
}

// Exec runs a program in a container.
func (c *ClusterHandler) Exec(ctx context.Context, stream skeinv1connect.ClusterServiceExecServerStream) error {
	return c.Server.Exec(ctx, stream)
}

// Logs merges the output of containers.
func (c *ClusterHandler) Logs(ctx context.Context, req *skeinv1.LogsRequest, stream skeinv1connect.ClusterServiceLogsServerStream) error {
	return c.Server.Logs(ctx, req, stream)
}

// ImportImage keeps an archive's images.
func (c *ClusterHandler) ImportImage(ctx context.Context, stream skeinv1connect.ClusterServiceImportImageServerStream) (*skeinv1.ImportImageResponse, error) {
	return c.Server.ImportImage(ctx, stream)
}

// SaveSnapshot streams the objects of the cluster.
func (c *ClusterHandler) SaveSnapshot(ctx context.Context, req *skeinv1.SaveSnapshotRequest, stream skeinv1connect.ClusterServiceSaveSnapshotServerStream) error {
	return c.Server.SaveSnapshot(ctx, req, stream)
}

// RestoreSnapshot puts back what a snapshot holds.
func (c *ClusterHandler) RestoreSnapshot(ctx context.Context, stream skeinv1connect.ClusterServiceRestoreSnapshotServerStream) (*skeinv1.RestoreSnapshotResponse, error) {
	return c.Server.RestoreSnapshot(ctx, stream)
}

// Version tells what runs here.
func (c *ClusterHandler) Version(context.Context, *skeinv1.VersionRequest) (*skeinv1.VersionResponse, error) {
	v := c.Cfg.Versions
	return &skeinv1.VersionResponse{
		Version: v.GetVersion(), GoVersion: v.GetGoVersion(), RuncVersion: v.GetRuncVersion(),
		Node: c.Cfg.Name, Leader: c.Cfg.Consensus.Leader(),
	}, nil
}
