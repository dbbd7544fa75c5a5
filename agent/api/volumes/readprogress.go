package volumes

import (
	"context"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// GetBackupProgress returns how much a claim's node has read for a backup to a bucket.
func (b *backupHandler) GetBackupProgress(ctx context.Context, req *skeinv1.GetBackupProgressRequest) (*skeinv1.ReadProgress, error) {
	src, volume, err := b.sourceVolume(backend.NamespaceOrDefault(req.GetNamespace()), req.GetClaim())
	if err != nil {
		return nil, err
	}
	return b.readProgressOn(ctx, storage.VolumeNode(volume), &skeinv1.GetReadProgressRequest{Volume: src.GetVolume()})
}

// GetReadProgress returns how much this node has read of a volume.
func (p *BackupPeerHandler) GetReadProgress(ctx context.Context, req *skeinv1.GetReadProgressRequest) (*skeinv1.ReadProgress, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return p.readProgressOn(ctx, p.Cfg.Name, req)
}

func (s *Server) readProgressOn(ctx context.Context, node string, req *skeinv1.GetReadProgressRequest) (*skeinv1.ReadProgress, error) {
	if node != s.Cfg.Name {
		out, err := s.nodeBackups(node).GetReadProgress(ctx, req)
		if err != nil {
			return nil, s.Unreachable(node, err)
		}
		return out, nil
	}

	out := &skeinv1.ReadProgress{}
	if req.GetReplicaNode() == "" {
		out.BytesRead, out.BytesTotal = s.Cfg.Backups.StoreProgress(req.GetVolume())
	} else {
		out.BytesRead, out.BytesTotal = s.Cfg.Copies.CopyProgress(req.GetVolume(), req.GetReplicaNode())
	}
	return out, nil
}
