// Package clusterbackups serves ClusterBackupService. It decides what a cluster backup contains and
// in which order the contents are restored. It also stores and runs backup schedules. Package
// internal/backup/clusterbackup defines the layout and encryption of a backup.
package clusterbackups

import (
	"context"
	"net/http"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/backupdestinations"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Volumes reads the data stored in claims, on any node.
type Volumes interface {
	// WriteBlocks passes the uncompressed archive of a claim's consistency group to sink.
	WriteBlocks(ctx context.Context, group backupsource.Group, key *blocks.Key, sink blocks.Sink) (*skeinv1.SavedVolume, error)
}

// Server backs up and restores the cluster.
type Server struct {
	*backend.Server
	// Destinations opens the directories and SFTP servers of schedules.
	Destinations *backupdestinations.Server

	images    *images.Server
	volumes   Volumes
	transport http.RoundTripper // for requests to buckets

	imageBlocks refCache
}

// New returns a Server.
func New(b *backend.Server, i *images.Server, v Volumes) *Server {
	transport := b.Cfg.Buckets
	if transport == nil {
		transport = s3bucket.RemoteTransport()
	}

	return &Server{Server: b, Destinations: backupdestinations.New(b), images: i, volumes: v, transport: transport}
}

// Register adds the service to server.
func (s *Server) Register(server *connect.Server) {
	skeinv1connect.RegisterClusterBackupServiceHandler(server, &handler{Server: s})
}

type handler struct {
	*Server
	skeinv1connect.UnimplementedClusterBackupServiceHandler
}

func refuse(hint, format string, args ...any) error {
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, format, args...)
}
