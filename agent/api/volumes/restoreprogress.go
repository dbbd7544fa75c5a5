package volumes

import (
	"context"

	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/store/volumeops"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A runningFill is the volume that a restore is writing.
type runningFill struct{ node, volume, claim string }

// trackFill makes v the current volume for all claims of a restore, until the result is called.
func (s *Server) trackFill(restore *volumeops.Restore, v *volumeops.RestoredVolume) (done func()) {
	fill := runningFill{node: restore.Node, volume: v.ID, claim: v.Claim}
	var keys []types.NamespacedName
	for _, member := range restore.Volumes {
		key := types.NamespacedName{Namespace: restore.Namespace, Name: member.Claim}
		keys = append(keys, key)
		s.restoring.Store(key, fill)
	}

	return func() {
		for _, key := range keys {
			s.restoring.CompareAndDelete(key, fill)
		}
	}
}

// GetRestoreProgress returns how much of a backup the node of a restore has downloaded.
func (b *backupHandler) GetRestoreProgress(ctx context.Context, req *skeinv1.GetRestoreProgressRequest) (*skeinv1.GetRestoreProgressResponse, error) {
	key := types.NamespacedName{Namespace: backend.NamespaceOrDefault(req.GetNamespace()), Name: req.GetClaim()}
	value, _ := b.restoring.Load(key)
	fill, running := value.(runningFill)
	if !running {
		return &skeinv1.GetRestoreProgressResponse{}, nil
	}

	if fill.node == b.Cfg.Name {
		done, total := b.Cfg.Backups.Downloaded(fill.volume)
		return &skeinv1.GetRestoreProgressResponse{DoneBytes: done, TotalBytes: total, Claim: fill.claim}, nil
	}

	out, err := b.nodeBackups(fill.node).GetDownloadProgress(ctx, &skeinv1.GetDownloadProgressRequest{Volume: fill.volume})
	if err != nil {
		return nil, b.Unreachable(fill.node, err)
	}
	out.Claim = fill.claim
	return out, nil
}

// GetDownloadProgress returns how much of a backup this node has downloaded for a new volume.
func (p *BackupPeerHandler) GetDownloadProgress(ctx context.Context, req *skeinv1.GetDownloadProgressRequest) (*skeinv1.GetRestoreProgressResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}

	done, total := p.Cfg.Backups.Downloaded(req.GetVolume())
	return &skeinv1.GetRestoreProgressResponse{DoneBytes: done, TotalBytes: total}, nil
}
