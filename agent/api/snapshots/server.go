// Package snapshots saves the objects of a cluster to a single file and restores them. Secrets are
// encrypted with a passphrase or with the cluster's own key. Package clusterbackups does the
// restore, as for a backup without data.
package snapshots

import (
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/clusterbackups"
	"github.com/skein-dev/skein/agent/api/images"
)

// Server saves and restores snapshots.
type Server struct {
	*backend.Server
	backups *clusterbackups.Server
}

// New returns a Server that records the images of a restored snapshot through i.
func New(b *backend.Server, i *images.Server) *Server {
	return &Server{Server: b, backups: clusterbackups.New(b, i, nil)} // a snapshot has no volumes
}
