// Package volumes serves the persistent volume APIs for clients and nodes: listing and deleting
// volumes, replication, moves, failover, backup and restore.
package volumes

import (
	"context"
	"strings"
	"sync"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/directories"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Server serves the volume APIs.
type Server struct {
	*backend.Server
	// ClaimLister must be set before the first request. If it is nil, no cluster backups are listed.
	ClaimLister ClusterBackupLister
	// Directories serves the requests for snapshots of directories. It must be set before the first one.
	Directories *directories.Server

	restoring sync.Map // the runningFill of each claim that is being restored
	unbound   sync.Map // the set of volume IDs that a running restore may still bind
}

// New returns a Server.
func New(b *backend.Server) *Server { return &Server{Server: b} }

// RegisterVolumes registers the volume services for clients.
func (s *Server) RegisterVolumes(server *connect.Server) {
	skeinv1connect.RegisterStorageServiceHandler(server, &storageHandler{Server: s})
	skeinv1connect.RegisterVolumeSnapshotReadServiceHandler(server, &snapshotReadHandler{Server: s})
	skeinv1connect.RegisterVolumeBackupServiceHandler(server, &backupHandler{Server: s})
	skeinv1connect.RegisterStagedRestoreServiceHandler(server, &stagedRestoreHandler{Server: s})
	skeinv1connect.RegisterVolumeServiceHandler(server, &volumeHandler{Server: s})
	skeinv1connect.RegisterVolumeSnapshotServiceHandler(server, &snapshotHandler{volumeHandler: &volumeHandler{Server: s}})
}

// RegisterPeerVolumes registers the volume services for other agents.
func (s *Server) RegisterPeerVolumes(server *connect.Server) {
	skeinv1connect.RegisterStoragePeerServiceHandler(server, &PeerHandler{Server: s})
	skeinv1connect.RegisterVolumeSnapshotReadPeerServiceHandler(server, &snapshotReadPeerHandler{Server: s})
	skeinv1connect.RegisterVolumeBackupPeerServiceHandler(server, &BackupPeerHandler{Server: s})
	skeinv1connect.RegisterProjectCopyPeerServiceHandler(server, &clonePeerHandler{Server: s})
	skeinv1connect.RegisterVolumePeerServiceHandler(server, &volumePeerHandler{Server: s})
}

// PeerHandler implements StoragePeerService.
type PeerHandler struct {
	*Server
	skeinv1connect.UnimplementedStoragePeerServiceHandler
}

// VolumeUsage returns the usage of the volumes on this node.
func (p *PeerHandler) VolumeUsage(ctx context.Context, req *skeinv1.VolumeUsageRequest) (*skeinv1.VolumeUsageResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	out, err := p.Cfg.Volumes.VolumeUsage(ctx, req.GetSizes())
	if err != nil {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "cannot measure volume usage: %s", strings.TrimSpace(err.Error()))
	}
	return out, nil
}
