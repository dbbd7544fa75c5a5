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

// copier answers people who want a copy now.
type copier struct {
	*Server
	skeinv1connect.UnimplementedVolumeServiceHandler
}

// CopyVolume makes the copies of a claim's data now.
func (c *copier) CopyVolume(ctx context.Context, req *skeinv1.CopyVolumeRequest, stream skeinv1connect.VolumeServiceCopyVolumeServerStream) error {
	if err := backend.Need(ctx, backend.RoleEdit); err != nil {
		return err
	}
	row, _, err := c.Row(&skeinv1.ObjectRef{Kind: object.KindPersistentVolumeClaim, Namespace: req.GetNamespace(), Name: req.GetClaim()})
	if err != nil {
		return err
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return err
	}
	cannot := func(hint, why string) error {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, "persistentvolumeclaim %q has no copy: %s", claim.Name, why)
	}
	at, there := c.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	if !there {
		return cannot("", "it has no data yet")
	}
	volume, err := object.Decode[corev1.PersistentVolume](at)
	if err != nil {
		return err
	}
	recorded, err := object.VolumeStateOf(c.Cfg.Consensus.Store(), volume)
	switch copies := recorded.Copies; {
	case err != nil:
		return err
	case !storage.IsOwnVolume(volume):
		return cannot("", "its volume was made by hand, and skein copies only its own")
	case storage.CopiesWanted(claim) == 0:
		return cannot("remove the annotation, and another node keeps one", "its annotation "+storage.AnnotationCopies+" says 0")
	case len(copies) == 0 && len(c.Cfg.Consensus.Store().List(object.KindNode, "", "")) < 2:
		return cannot("copies are on other nodes: add one with \"skeind run --join\"", "there is no other node")
	case len(copies) == 0:
		return cannot("\"skein get nodes\" shows who is ready and takes something new", "no other node can keep one now")
	}
	node := storage.VolumeNode(volume)
	return c.whileDiskAnswers(ctx, volume, copyBears, func(ctx context.Context, g *gate) error {
		send := func(m *skeinv1.CopyVolumeResponse) error { return g.pass(func() error { return stream.Send(m) }) }
		if err := c.Cfg.Copies.CopyNow(ctx, node, volume.Spec.CSI.VolumeHandle, send); err != nil {
			return c.Unreachable(node, err)
		}
		return nil
	})
}
