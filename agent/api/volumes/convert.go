package volumes

import (
	"context"
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// ConvertVolume converts a claim's volume, and reports progress until its Pods run again.
func (c *volumeHandler) ConvertVolume(ctx context.Context, req *skeinv1.ConvertVolumeRequest, stream skeinv1connect.VolumeServiceConvertVolumeServerStream) error {
	key, err := c.claimKey(req.GetNamespace(), req.GetClaim())
	if err != nil {
		return err
	}
	if err := c.awaitTrial(ctx, key, stream.Send); err != nil {
		return err
	}
	to := storage.ToDirectory
	if req.GetMirrored() {
		to = storage.ToMirrored
		if err := c.checkViewReaders(key); err != nil {
			return err
		}
	}
	if err := c.Cfg.Copies.ConvertVolume(ctx, key, to); err != nil {
		return err
	}
	if err := stream.Send(&skeinv1.AwaitResponse{Summary: "preparing the " + string(to) + " volume"}); err != nil {
		return err
	}
	if path := c.viewOf(key); path != "" && req.GetMirrored() {
		text := "warning: " + path + ` will be empty, so your own backups of it end; use "skein backup create" instead`
		if err := stream.Send(&skeinv1.AwaitResponse{Line: text}); err != nil {
			return err
		}
	}

	var transfer conversionTransfer
	return c.follow(ctx, key, "conversion", req.GetTimeoutMs(), stream.Send, func(v *corev1.PersistentVolume, s *storage.VolumeState) (*skeinv1.AwaitResponse, error) {
		progress, err := c.conversionProgress(key, to, v, s)
		if err != nil || !s.Move.Converts() {
			return progress, err
		}

		if transfer.size == nil {
			transfer.size = c.estimateSize(ctx, storage.VolumeNode(v), v.Spec.CSI.VolumeHandle)
		}
		progress.Transfer = transfer.describe(s.Move)
		return progress, nil
	})
}

// viewOf returns the place in Docker's directory that shows a claim's data, or "".
func (c *volumeHandler) viewOf(claim state.Key) string {
	p, _ := object.DockerProjectOf(c.Cfg.Consensus.Store(), claim.Namespace) // checkViewReaders has read it
	if p == nil {
		return ""
	}
	return p.ViewOf(claim.Name)
}

// checkViewReaders refuses a mirror for a volume that other projects would no longer see.
func (c *volumeHandler) checkViewReaders(claim state.Key) error {
	readers, err := object.ViewReaders(c.Cfg.Consensus.Store(), claim)
	if err != nil || len(readers) == 0 {
		return err
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `protect it with "skein backup create", or first remove those projects`,
		"claim %s is also read by %s, and a mirrored volume is only visible to its own project", claim.Name, strings.Join(readers, ", "))
}

func (c *volumeHandler) conversionProgress(claim state.Key, to storage.Conversion, v *corev1.PersistentVolume, s *storage.VolumeState) (*skeinv1.AwaitResponse, error) {
	switch move := s.Move; {
	case move.Converts() && move.Problem != "":
		return &skeinv1.AwaitResponse{Summary: "waiting: " + move.Problem}, nil
	case move.Converts() && move.Stopping:
		return &skeinv1.AwaitResponse{Summary: "stopping the Pods and copying the final changes"}, nil
	case move.Converts():
		return &skeinv1.AwaitResponse{Summary: fmt.Sprintf("copying the data while the Pods keep running: %d%%", move.Percent)}, nil
	case storage.OwnershipOf(v).Mirrored != (to == storage.ToMirrored):
		problem := s.ConversionProblem
		if problem == "" {
			problem = "the volume failed over"
		}
		return &skeinv1.AwaitResponse{Done: true, ExitCode: backend.ExitFailed, Error: "the conversion was canceled, and the data is unchanged: " + problem}, nil
	}
	text := "the data is in a " + string(to) + " volume on " + storage.VolumeNode(v)
	if to == storage.ToMirrored && (s.Mirror == nil || len(s.Mirror.InSync()) < 2) {
		text += missingMirrorText(claim, len(c.Cfg.Consensus.Store().List(object.KindNode, "", "")))
	}
	waiting, err := c.unreadyPod(claim)
	if err != nil || waiting != "" {
		return &skeinv1.AwaitResponse{Summary: text + "; waiting for pod " + waiting}, err
	}
	return &skeinv1.AwaitResponse{Done: true, Line: text, Summary: text}, nil
}

// missingMirrorText continues the description of a new mirrored volume that has one copy. On two nodes, the
// conversion has taken the directory's replica away.
func missingMirrorText(claim state.Key, nodes int) string {
	switch {
	case nodes >= storage.MinMirrorNodes:
		return ", and has no mirror in sync yet"
	case nodes == 1:
		return ", and has one copy until the cluster has three nodes"
	}
	return fmt.Sprintf(`, and has no copy on the other node until the cluster has three; for a directory with a replica, run "skein volume mirror %s --off%s"`,
		claim.Name, backend.ExplicitNamespaceFlag(claim.Namespace))
}
