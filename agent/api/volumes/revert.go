package volumes

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// PreviewVolumeRevert returns the effects of a revert, and changes nothing.
func (h *snapshotHandler) PreviewVolumeRevert(ctx context.Context, req *skeinv1.PreviewVolumeRevertRequest) (*skeinv1.VolumeRevertPlan, error) {
	target, err := h.Directories.Find(req.GetNamespace(), req.GetClaim(), req.GetName())
	if err != nil {
		return nil, err
	}
	if target.IsDirectory {
		return target.PlanRevert(ctx, req.GetDiscard())
	}

	key, err := h.claimKey(req.GetNamespace(), target.Name)
	if err != nil {
		return nil, err
	}
	plan, err := h.requestRevert(ctx, key, storage.RevertRequest{Name: req.GetName(), Preview: true, Discard: req.GetDiscard()})
	if err != nil {
		return nil, err
	}
	plan.LeftOutPaths, err = target.PathsBeside(plan.GetClaims())
	return plan, err
}

func (h *snapshotHandler) requestRevert(ctx context.Context, claim state.Key, req storage.RevertRequest) (*skeinv1.VolumeRevertPlan, error) {
	plan, err := h.Cfg.Snapshotter.RevertVolume(ctx, claim, req)
	if err != nil {
		return nil, err
	}

	out := &skeinv1.VolumeRevertPlan{SnapshotId: plan.ID, At: plan.At.Unix(), Claims: plan.Claims, LeftOut: plan.LeftOut, Pods: plan.Pods}
	out.Discards = req.Discard
	out.DiscardedSnapshots = plan.Discarded
	if !plan.Since.IsZero() {
		out.SinceNs = plan.Since.UnixNano()
	}
	return out, nil
}

// RevertVolume returns a claim's group to a snapshot, and reports progress until its Pods are ready.
func (h *snapshotHandler) RevertVolume(ctx context.Context, req *skeinv1.RevertVolumeRequest, stream skeinv1connect.VolumeSnapshotServiceRevertVolumeServerStream) error {
	if !h.Cfg.Consensus.IsLeader() {
		return consensus.ErrNotLeader // another node may not have applied the revert that the client follows
	}
	target, err := h.Directories.Find(req.GetNamespace(), req.GetClaim(), req.GetName())
	if err != nil {
		return err
	}
	if target.IsDirectory {
		return target.Revert(ctx, req, stream.Send)
	}

	key, err := h.claimKey(req.GetNamespace(), target.Name)
	if err != nil {
		return err
	}

	f := &revertFollower{handler: h, claim: key, plan: req.GetStarted()}
	if f.plan == nil {
		request := storage.RevertRequest{Name: req.GetName(), ID: req.GetSnapshotId(), Request: req.GetRequestId(), Discard: req.GetDiscard()}
		f.plan, err = h.requestRevert(ctx, key, request)
		if err != nil {
			return err
		}
	}

	send := func(progress *skeinv1.AwaitResponse) error {
		if f.reverted && progress.GetExitCode() == backend.ExitPending {
			progress.Hint = `run "skein status" to see why the Pods are not ready`
		}
		return stream.Send(&skeinv1.RevertVolumeResponse{Progress: progress, Started: f.plan, Reverted: f.reverted, SetAside: f.setAside})
	}
	return h.follow(ctx, key, "revert", req.GetTimeoutMs(), send, f.progress)
}

// A revertFollower describes the progress of one revert. It keeps the result while the Pods start,
// because another revert may replace the volume's record of it.
type revertFollower struct {
	handler *snapshotHandler
	claim   state.Key
	plan    *skeinv1.VolumeRevertPlan

	reverted bool
	setAside *skeinv1.VolumeSnapshotInfo
}

func (f *revertFollower) progress(v *corev1.PersistentVolume, s *storage.VolumeState) (*skeinv1.AwaitResponse, error) {
	since := f.plan.GetSinceNs()
	switch m := s.Mirror; {
	case f.reverted:
	case m != nil && m.Revert != nil && m.Revert.Since.UnixNano() == since:
		if m.Revert.Problem != "" {
			return &skeinv1.AwaitResponse{Summary: "waiting: " + m.Revert.Problem}, nil
		}
		return &skeinv1.AwaitResponse{Summary: backend.RevertStep(m.Revert)}, nil
	case m == nil || m.LastRevert == nil || m.LastRevert.Since.UnixNano() != since:
		progress := failedProgress("the result of the revert is unknown, because the volume has since been reverted again, restored or converted")
		progress.Hint = fmt.Sprintf(`for details, run "skein events -n %s"`, f.claim.Namespace)
		return progress, nil
	case m.LastRevert.Problem != "":
		return failedProgress("the revert failed: " + m.LastRevert.Problem), nil
	default:
		f.reverted = true
		if snapshot := m.SnapshotNamed(m.LastRevert.SetAside); snapshot != nil {
			f.setAside = f.handler.snapshotInfo(v, *snapshot)
		}
	}
	return f.podProgress()
}

// podProgress is done once the Pods of all reverted claims are ready.
func (f *revertFollower) podProgress() (*skeinv1.AwaitResponse, error) {
	for _, claim := range f.plan.GetClaims() {
		waiting, err := f.handler.unreadyPod(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: f.claim.Namespace, Name: claim})
		if err != nil {
			return nil, err
		}
		if waiting != "" {
			return &skeinv1.AwaitResponse{Summary: "the data is reverted; waiting for pod " + waiting}, nil
		}
	}
	return &skeinv1.AwaitResponse{Done: true}, nil
}
