// Package clusterbackups serves ClusterBackupService. It decides what a cluster backup contains and
// in which order the contents are restored. It also stores and runs backup schedules. Package
// internal/backup/clusterbackup defines the layout and encryption of a backup.
package clusterbackups

import (
	"net/http"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/backupdestinations"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Server backs up and restores the cluster.
type Server struct {
	*backend.Server
	// Destinations opens the directories and SFTP servers of schedules.
	Destinations *backupdestinations.Server
	// Projects reads the data of claims and host paths, on any node.
	Projects *volumes.ProjectReader

	images    *images.Server
	transport http.RoundTripper // for requests to buckets

	imageBlocks refCache
}

// New returns a Server.
func New(b *backend.Server, i *images.Server, v *volumes.Server) *Server {
	transport := b.Cfg.Buckets
	if transport == nil {
		transport = s3bucket.RemoteTransport()
	}

	return &Server{Server: b, Destinations: backupdestinations.New(b), images: i, Projects: &volumes.ProjectReader{Server: v}, transport: transport}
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
