package volumes

import (
	"context"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// RemoveRemains deletes the data that a previous owner of a claim's volume has kept.
func (p *storageHandler) RemoveRemains(ctx context.Context, req *skeinv1.RemoveRemainsRequest) (*skeinv1.RemoveRemainsResponse, error) {
	if req.GetNode() == "" {
		return nil, backend.BadRequest("no node specified")
	}
	src, volume, err := p.sourceVolume(backend.NamespaceOrDefault(req.GetNamespace()), req.GetClaim())
	if err != nil {
		return nil, err
	}
	node, err := p.selectLeftoverData(src, req.GetNode())
	if err != nil {
		return nil, err
	}
	if backend.FailsOverTo(volume, node, src.GetAside()) {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, "",
			"persistentvolumeclaim %q has failed over to that data on node %s; nothing was changed", req.GetClaim(), node)
	}

	if node == p.Cfg.Name {
		return &skeinv1.RemoveRemainsResponse{}, backupError(p.Cfg.Copies.RemoveQuarantined(ctx, src.GetVolume(), src.GetAside()))
	}
	if _, err := p.Cfg.Peers.Storage(node).RemoveAside(ctx, &skeinv1.RemoveAsideRequest{Volume: src.GetVolume(), Name: src.GetAside()}); err != nil {
		return nil, p.Unreachable(node, err)
	}
	return &skeinv1.RemoveRemainsResponse{}, nil
}

// RemoveAside deletes data that this node has kept from the time when it owned a volume.
func (p *PeerHandler) RemoveAside(ctx context.Context, req *skeinv1.RemoveAsideRequest) (*skeinv1.RemoveAsideResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return &skeinv1.RemoveAsideResponse{}, backupError(p.Cfg.Copies.RemoveQuarantined(ctx, req.GetVolume(), req.GetName()))
}

// selectLeftoverData modifies src to refer to the data that node has kept from the time when it
// owned the volume. It returns the name of that node.
func (s *Server) selectLeftoverData(src *skeinv1.BackupSource, node string) (string, error) {
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: src.GetVolume()})
	if !ok {
		return "", backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindPersistentVolume, Name: src.GetVolume()})
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		return "", err
	}
	recorded, err := object.VolumeStateOf(s.Cfg.Consensus.Store(), v)
	if err != nil {
		return "", err
	}
	entry := storage.QuarantinedOn(recorded.Quarantined, node)
	if entry == nil {
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `run "skein volume describe `+v.Spec.ClaimRef.Name+`" to list the nodes that have data`,
			"no leftover data for %s found on node %s", src.GetClaim(), node)
	}
	src.Aside = entry.Name
	src.Generation = entry.Generation
	return entry.Node, nil
}
