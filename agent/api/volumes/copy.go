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
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// volumeHandler implements VolumeService.
type volumeHandler struct {
	*Server
	skeinv1connect.UnimplementedVolumeServiceHandler
}

// CopyVolume updates the replicas of a claim immediately. For an automatic volume, it waits until
// the mirrors are in sync.
func (c *volumeHandler) CopyVolume(ctx context.Context, req *skeinv1.CopyVolumeRequest, stream skeinv1connect.VolumeServiceCopyVolumeServerStream) error {
	row, _, err := c.Row(&skeinv1.ObjectRef{Kind: object.KindPersistentVolumeClaim, Namespace: req.GetNamespace(), Name: req.GetClaim()})
	if err != nil {
		return err
	}
	if err := c.awaitRestoredMirror(ctx, row.Key); err != nil {
		return err
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return err
	}
	noReplica := func(hint, reason string) error {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, "persistentvolumeclaim %q has no replica: %s", claim.Name, reason)
	}
	volumeRow, ok := c.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	if !ok {
		return noReplica("", "it has no data yet")
	}
	volume, err := object.Decode[corev1.PersistentVolume](volumeRow)
	if err != nil {
		return err
	}
	recorded, err := object.VolumeStateOf(c.Cfg.Consensus.Store(), volume)
	switch copies := recorded.Replicas; {
	case err != nil:
		return err
	case backend.BelongsToAnother(volume, claim):
		return noReplica("", "it has no data yet")
	case !storage.IsManaged(volume):
		return noReplica("", "its volume was created manually, and skein replicates only the volumes it provisions")
	case storage.OwnershipOf(volume).Mirrored && !storage.IsAutomaticVolume(volume, claim):
		return noReplica(`"skein volume ls" shows whether its mirror is in sync`, "its volume is mirrored, so each write is sent to the mirror at once")
	case storage.DesiredReplicas(claim) == 0:
		return noReplica("remove the annotation to keep a replica on another node", "its annotation "+storage.AnnotationCopies+" is 0")
	case storage.OwnershipOf(volume).Mirrored:
		return c.copyToMirrors(ctx, volume, stream.Send)
	case len(copies) == 0 && len(c.Cfg.Consensus.Store().List(object.KindNode, "", "")) < 2:
		return noReplica(`run "skeind run --join" on another host to add a node that can store a replica`, "there is no other node")
	case len(copies) == 0:
		return noReplica(`check which nodes are ready and schedulable with "skein get nodes"`, "no other node can store a replica right now")
	}
	node := storage.VolumeNode(volume)
	return c.whileDiskHealthy(ctx, volume, copyTolerates, func(ctx context.Context, g *gate) error {
		send := func(m *skeinv1.CopyVolumeResponse) error { return g.pass(func() error { return stream.Send(m) }) }
		if err := c.Cfg.Copies.CopyNow(ctx, node, volume.Spec.CSI.VolumeHandle, send); err != nil {
			return c.Unreachable(node, err)
		}
		return nil
	})
}
