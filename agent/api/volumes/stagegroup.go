package volumes

import (
	"context"
	"io"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store/volumeops"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// StageGroup writes the new volumes of one group. It runs on any voter, and changes no object. The
// leader deletes the volumes unless a RunRestore call binds them.
func (h *stagedRestoreHandler) StageGroup(ctx context.Context, stream skeinv1connect.StagedRestoreServiceStageGroupServerStream) (*skeinv1.StagedGroup, error) {
	first, err := stream.Receive()
	if err != nil {
		return nil, missingFirst(err)
	}
	start := first.GetStart()
	target := start.GetTarget()
	if err := h.checkTarget(target); err != nil {
		return nil, err
	}

	archive := &backend.Chunks[*skeinv1.StageGroupRequest]{Stream: stream, Pending: first.GetChunk()}
	plan, err := planFromFile(&skeinv1.RestoreVolumeStart{Claim: start.GetClaim(), Group: true}, []io.Reader{archive})
	if err != nil {
		return nil, err
	}

	restore := volumeops.Restore{
		Namespace: backend.NamespaceOrDefault(target.GetNamespace()), Node: target.GetNode(), ChangesClasses: start.GetChangesClasses(),
	}
	for i, src := range plan.sources {
		plan.sources[i].staged = true
		id, listed := target.GetVolumes()[src.claim]
		if !listed {
			return nil, backend.BadRequest("the archive has the claim %q, which the backup does not list", src.claim)
		}
		restore.Volumes = append(restore.Volumes, volumeops.RestoredVolume{Claim: src.claim, ID: id})
	}

	filled, err := h.fillAll(ctx, &restore, plan.sources)
	if err != nil {
		return nil, err
	}

	out := &skeinv1.StagedGroup{Volumes: map[string]*skeinv1.StagedVolume{}}
	for i, v := range restore.Volumes {
		out.Volumes[v.Claim] = &skeinv1.StagedVolume{Filled: filled[i], DeviceBytes: v.ImageSize}
	}
	return out, nil
}

// checkTarget ensures that a client can write only volumes that the cluster does not have.
func (s *Server) checkTarget(target *skeinv1.StageTarget) error {
	if _, exists := s.Node(target.GetNode()); !exists {
		return backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindNode, Name: target.GetNode()})
	}

	for _, id := range target.GetVolumes() {
		if len(validation.IsDNS1123Label(id)) > 0 {
			return backend.BadRequest("%.100q is not a valid volume ID", id)
		}
		if s.volumeNamed(id) != nil {
			return backend.BadRequest("volume %s is not part of a running restore", id)
		}
	}
	return nil
}
