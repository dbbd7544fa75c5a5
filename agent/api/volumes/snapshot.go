package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/directories"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/releaseplan"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// mirrorReportTimeout limits the wait for the mirrors to report a snapshot that the primary has.
const mirrorReportTimeout = 5 * time.Second

// snapshotHandler implements VolumeSnapshotService.
type snapshotHandler struct {
	*volumeHandler
	skeinv1connect.UnimplementedVolumeSnapshotServiceHandler
}

// TakeVolumeSnapshot takes a snapshot of a claim's group, and reports progress until it is durable.
func (h *snapshotHandler) TakeVolumeSnapshot(ctx context.Context, req *skeinv1.TakeVolumeSnapshotRequest, stream skeinv1connect.VolumeSnapshotServiceTakeVolumeSnapshotServerStream) error {
	target, err := h.Directories.Find(req.GetNamespace(), req.GetClaim(), "")
	if err != nil {
		return err
	}
	if target.IsDirectory {
		return target.Take(ctx, req, stream.Send)
	}

	key, err := h.claimKey(req.GetNamespace(), target.Name)
	if err != nil {
		return err
	}
	plan, err := h.Cfg.Snapshotter.TakeSnapshot(ctx, key, storage.SnapshotRequest{Name: req.GetName(), Request: req.GetRequestId()})
	if err != nil {
		return err
	}

	var last *skeinv1.AwaitResponse // held back, because the final response also has the result
	send := func(progress *skeinv1.AwaitResponse) error {
		if progress.GetDone() {
			last = progress
			return nil
		}
		return stream.Send(&skeinv1.TakeVolumeSnapshotResponse{Progress: progress})
	}
	err = h.follow(ctx, key, "snapshot", req.GetTimeoutMs(), send, func(_ *corev1.PersistentVolume, s *storage.VolumeState) (*skeinv1.AwaitResponse, error) {
		return snapshotProgress(plan.ID, s.Mirror), nil
	})
	if err != nil {
		return err
	}
	if last.GetExitCode() == backend.ExitPending {
		last.Hint = fmt.Sprintf(`the snapshot may still be taken; check it with "skein volume snapshot %s --list"`, key.Name)
	}
	if last.GetExitCode() != 0 {
		return stream.Send(&skeinv1.TakeVolumeSnapshotResponse{Progress: last})
	}

	// The mirrors report the snapshot a moment after the primary. If they do not, it is still usable.
	limit := mirrorReportTimeout.Milliseconds()
	err = h.follow(ctx, key, "snapshot", min(limit, cmp.Or(req.GetTimeoutMs(), limit)), send, func(_ *corev1.PersistentVolume, s *storage.VolumeState) (*skeinv1.AwaitResponse, error) {
		progress := snapshotProgress(plan.ID, s.Mirror)
		if progress.GetExitCode() == 0 && h.awaitsMirror(key.Namespace, plan) {
			return &skeinv1.AwaitResponse{Summary: "waiting for the mirrors"}, nil
		}
		return progress, nil
	})
	if err != nil {
		return err
	}
	if last.GetExitCode() == backend.ExitFailed {
		return stream.Send(&skeinv1.TakeVolumeSnapshotResponse{Progress: last})
	}

	paths, err := target.PathsBeside(plan.Claims)
	if err != nil {
		return err
	}
	return stream.Send(&skeinv1.TakeVolumeSnapshotResponse{
		Progress: &skeinv1.AwaitResponse{Done: true}, Name: plan.Name, Claims: plan.Claims,
		Warnings: append(h.leftOutWarnings(key.Namespace, plan.LeftOut, paths), h.singleNodeWarnings(key.Namespace, plan)...),
	})
}

// snapshotProgress returns the progress of a requested snapshot. m may be nil.
func snapshotProgress(id string, m *storage.MirrorState) *skeinv1.AwaitResponse {
	if m == nil {
		return failedProgress("the snapshot was not taken: the volume is no longer mirrored")
	}

	switch snapshot := m.Snapshot(id); {
	case m.SnapshotFailure != nil && m.SnapshotFailure.ID == id:
		return failedProgress("the snapshot was not taken: " + m.SnapshotFailure.Problem)
	case snapshot == nil || snapshot.Phase == storage.SnapshotDeleted:
		return failedProgress("the snapshot failed or was deleted")
	case snapshot.Phase == storage.SnapshotPending:
		return &skeinv1.AwaitResponse{Summary: "taking the snapshot"}
	}
	return &skeinv1.AwaitResponse{Done: true}
}

func failedProgress(message string) *skeinv1.AwaitResponse {
	return &skeinv1.AwaitResponse{Done: true, ExitCode: backend.ExitFailed, Error: message}
}

// recordedSnapshot returns a snapshot of a claim and the state that it is part of, or two nil values.
func (h *snapshotHandler) recordedSnapshot(namespace, claim, id string) (*storage.Snapshot, *storage.MirrorState) {
	v := h.VolumeOf(namespace, claim)
	if v == nil {
		return nil, nil
	}
	m := h.VolumeState(v).Mirror
	if m == nil || m.Snapshot(id) == nil {
		return nil, nil
	}
	return m.Snapshot(id), m
}

// awaitsMirror reports whether a copy that is in sync has yet to report the snapshot.
func (h *snapshotHandler) awaitsMirror(namespace string, plan storage.SnapshotPlan) bool {
	return slices.ContainsFunc(plan.Claims, func(claim string) bool {
		snapshot, m := h.recordedSnapshot(namespace, claim, plan.ID)
		return snapshot != nil && slices.ContainsFunc(m.Members, func(member mirrorstate.Member) bool {
			return member.InSync && !slices.Contains(snapshot.Nodes, member.Node)
		})
	})
}

// leftOutWarnings names the claims and the host paths that the same Pods use, but that the snapshot does not cover.
func (h *snapshotHandler) leftOutWarnings(namespace string, claims, paths []string) (warnings []string) {
	for _, claim := range claims {
		text := "the snapshot leaves out persistentvolumeclaim/" + claim + ", which the same Pods use, because it is "
		switch v := h.VolumeOf(namespace, claim); {
		case v == nil || !storage.IsManaged(v):
			text += "not mirrored"
		case h.Directories.Enabled():
			text = directories.LeftOutWarning(namespace, claim, "is a directory")
		default:
			text += "a directory; " + convertHint(claim)
		}
		warnings = append(warnings, text)
	}

	if h.Directories.Enabled() {
		for _, path := range paths {
			warnings = append(warnings, directories.LeftOutWarning(namespace, path, "is a host path"))
		}
	}
	return warnings
}

func convertHint(claim string) string {
	return `run "skein volume mirror ` + claim + `" to convert it`
}

// singleNodeWarnings names the claims whose snapshot would not survive the loss of a node.
func (h *snapshotHandler) singleNodeWarnings(namespace string, plan storage.SnapshotPlan) (warnings []string) {
	for _, claim := range plan.Claims {
		if snapshot, _ := h.recordedSnapshot(namespace, claim, plan.ID); snapshot != nil && len(snapshot.Nodes) == 1 {
			warnings = append(warnings, fmt.Sprintf("only node %s has the snapshot of persistentvolumeclaim/%s, so it would not survive the loss of that node",
				snapshot.Nodes[0], claim))
		}
	}
	return warnings
}

// DeleteVolumeSnapshot deletes a snapshot from all its volumes.
func (h *snapshotHandler) DeleteVolumeSnapshot(ctx context.Context, req *skeinv1.DeleteVolumeSnapshotRequest) (*skeinv1.DeleteVolumeSnapshotResponse, error) {
	target, err := h.Directories.Find(req.GetNamespace(), req.GetClaim(), req.GetName())
	if err != nil {
		return nil, err
	}
	if target.IsDirectory {
		return target.Delete(ctx)
	}

	key, err := h.claimKey(req.GetNamespace(), target.Name)
	if err != nil {
		return nil, err
	}
	claims, err := h.Cfg.Snapshotter.DeleteSnapshot(ctx, key, req.GetName())
	if err != nil {
		return nil, err
	}
	return &skeinv1.DeleteVolumeSnapshotResponse{Claims: claims}, nil
}

// SkipResyncSnapshot lets a paused resync continue without a snapshot.
func (h *snapshotHandler) SkipResyncSnapshot(ctx context.Context, req *skeinv1.SkipResyncSnapshotRequest) (*skeinv1.SkipResyncSnapshotResponse, error) {
	target, err := h.Directories.Find(req.GetNamespace(), req.GetClaim(), "")
	if err != nil {
		return nil, err
	}
	if target.IsDirectory {
		return nil, readRefusal("", "%s is a directory, and only a mirrored volume has resyncs", releaseplan.DirectoryName(target.Name))
	}

	key, err := h.claimKey(req.GetNamespace(), target.Name)
	if err != nil {
		return nil, err
	}
	if err := h.Cfg.Snapshotter.SkipResyncSnapshot(ctx, key); err != nil {
		return nil, err
	}
	return &skeinv1.SkipResyncSnapshotResponse{}, nil
}
