// Package connect serves the client API over the Connect protocol. It translates requests to
// operations of agent/store and reports the cluster's status and progress.
package connect

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/api/rollouts"
	"github.com/skein-dev/skein/agent/api/snapshots"
	"github.com/skein-dev/skein/agent/api/streaming"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type (
	streamServer   = streaming.Server
	imageServer    = images.Server
	rolloutServer  = rollouts.Server
	snapshotServer = snapshots.Server
)

// Server serves client requests for objects.
type Server struct {
	*backend.Server
	*streamServer
	*imageServer
	*rolloutServer
	*snapshotServer
	Diagnoser *diagnose.Diagnoser
	Neglect   *neglect.Finder // may be nil
	renderer  *renderer
}

// New returns a Server that delegates container requests to c and image requests to i.
func New(b *backend.Server, c *streaming.Server, i *images.Server) *Server {
	r := rollouts.New(b)
	s := &Server{
		Server: b, streamServer: c, imageServer: i, rolloutServer: r, snapshotServer: snapshots.New(b, i), renderer: NewRenderer(),
		Diagnoser: diagnose.New(diagnose.Config{
			Backend: b, Containers: c, Images: i, Rollouts: r,
			WatchPulls: func(ctx context.Context) diagnose.PullWatcher { return i.NewPullWatcher(ctx) },
		}),
	}

	r.CheckImages = i.CheckAvailable
	r.CheckRelease = (&ClusterHandler{Server: s}).checkRelease
	return s
}

// ClusterHandler implements ClusterService.
type ClusterHandler struct {
	*Server
	skeinv1connect.UnimplementedClusterServiceHandler
}

// RegisterObjects registers the cluster, rollout, explain and placement services.
func (s *Server) RegisterObjects(server *connect.Server) {
	skeinv1connect.RegisterClusterServiceHandler(server, &ClusterHandler{Server: s})
	s.RegisterRollouts(server)
	skeinv1connect.RegisterExplainServiceHandler(server, &explainHandler{Server: s})
	skeinv1connect.RegisterPlacementServiceHandler(server, &placementHandler{Server: s})
}

// Exec runs a command in a container.
func (c *ClusterHandler) Exec(ctx context.Context, stream skeinv1connect.ClusterServiceExecServerStream) error {
	return c.Server.Exec(ctx, stream)
}

// Logs streams the merged output of containers.
func (c *ClusterHandler) Logs(ctx context.Context, req *skeinv1.LogsRequest, stream skeinv1connect.ClusterServiceLogsServerStream) error {
	return c.Server.Logs(ctx, req, stream)
}

// ImportImage stores the images in an archive.
func (c *ClusterHandler) ImportImage(ctx context.Context, stream skeinv1connect.ClusterServiceImportImageServerStream) (*skeinv1.ImportImageResponse, error) {
	return c.Server.ImportImage(ctx, stream)
}

// SaveSnapshot streams the objects of the cluster.
func (c *ClusterHandler) SaveSnapshot(ctx context.Context, req *skeinv1.SaveSnapshotRequest, stream skeinv1connect.ClusterServiceSaveSnapshotServerStream) error {
	return c.Server.SaveSnapshot(ctx, req, stream)
}

// RestoreSnapshot restores the objects in a snapshot.
func (c *ClusterHandler) RestoreSnapshot(ctx context.Context, stream skeinv1connect.ClusterServiceRestoreSnapshotServerStream) (*skeinv1.RestoreSnapshotResponse, error) {
	return c.Server.RestoreSnapshot(ctx, stream)
}

// Version returns this node's software versions.
func (c *ClusterHandler) Version(context.Context, *skeinv1.VersionRequest) (*skeinv1.VersionResponse, error) {
	v := c.Cfg.Versions
	return &skeinv1.VersionResponse{
		Version: v.GetVersion(), GoVersion: v.GetGoVersion(), RuncVersion: v.GetRuncVersion(),
		Node: c.Cfg.Name, Leader: c.Cfg.Consensus.Leader(),

		// The CLI of 0.7.0 requires these.
		VolumeKinds: true, RunsReleases: true, Rehearses: true, PlacesProjects: true,

		IsolatesProjects: c.Cfg.Format == nil || c.Cfg.Format() >= projectnetwork.Format,
	}, nil
}
