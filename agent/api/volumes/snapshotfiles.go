package volumes

import (
	"context"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ListSnapshotFiles lists a directory in a snapshot. It tries each node that has the snapshot.
func (h *snapshotReadHandler) ListSnapshotFiles(ctx context.Context, req *skeinv1.ReadSnapshotRequest) (listing *skeinv1.SnapshotListing, _ error) {
	target, err := h.targetToRead(req)
	if err != nil {
		return nil, err
	}
	if target.IsDirectory {
		return target.List(ctx, pathOf(req))
	}

	local, nodes, err := h.locateSnapshot(req, target.Name)
	if err != nil {
		return nil, err
	}
	for _, node := range nodes {
		listing, err = h.listSnapshotOn(ctx, node, local)
		if err == nil || isPathRefusal(err) || ctx.Err() != nil {
			break
		}
	}
	return listing, err
}

func (s *Server) listSnapshotOn(ctx context.Context, node string, req *skeinv1.ReadLocalSnapshotRequest) (*skeinv1.SnapshotListing, error) {
	if node == s.Cfg.Name {
		return s.listLocalSnapshot(ctx, req)
	}

	listing, err := s.snapshotPeer(node).ListLocalSnapshot(ctx, req)
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	return listing, nil
}

func (s *Server) listLocalSnapshot(ctx context.Context, req *skeinv1.ReadLocalSnapshotRequest) (*skeinv1.SnapshotListing, error) {
	listing, err := s.Cfg.ListSnapshot(ctx, req.GetVolume(), req.GetSnapshot(), pathOf(req))
	if err != nil {
		return nil, s.explainRead(ctx, err)
	}
	return listing, nil
}

// ListLocalSnapshot lists a directory in a snapshot on this node.
func (p *snapshotReadPeerHandler) ListLocalSnapshot(ctx context.Context, req *skeinv1.ReadLocalSnapshotRequest) (*skeinv1.SnapshotListing, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return p.listLocalSnapshot(ctx, req)
}
