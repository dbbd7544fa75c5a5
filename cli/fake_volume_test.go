package cli

import (
	"context"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/cmd/volume"
	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const gib = 1 << 30

func (f *fake) ListVolumes(_ context.Context, req *skeinv1.ListVolumesRequest) (*skeinv1.ListVolumesResponse, error) {
	if f.currentMode() == "confined" && req.GetNamespace() == "" {
		return nil, apiError(connect.CodePermissionDenied, clierr.ExitForbidden, "", "permission denied")
	}
	in := func(d time.Duration) int64 { return time.Now().Add(d).Unix() }
	all := []*skeinv1.VolumeInfo{
		{
			Volume: "pvc-1", Namespace: "default", Claim: "data", Node: "n1", Phase: "Bound", SizeBytes: 10 * gib, UsedBytes: 5 * gib / 2, Files: 1200, Measured: true, LimitBytes: 10 * gib,
			Pods: []string{"db-1"}, Mine: true, Copies: []*skeinv1.VolumeCopyInfo{{Node: "n2", At: in(-3 * time.Hour), Bytes: 2 * gib, Problem: "the replica's disk is full"}, {Node: "n3", NodeStatus: "Lost"}},
			Backup: &skeinv1.VolumeBackupInfo{Id: "2026-12-20T030000Z", At: in(-27 * time.Hour), State: "overdue", Problem: "the next backup is overdue"},
		},
		{Volume: "pvc-0", Namespace: "default", Claim: "data", Node: "n1", Phase: "Released", SizeBytes: gib, Measured: true, Mine: true, KeptUntil: time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC).Unix(), Discarded: true},
		{Volume: "pvc-9", Namespace: "default", Claim: "stale", Node: "n1", Phase: "Terminating", SizeBytes: gib, Mine: true, Pods: []string{"db-2"}},
		{Namespace: "shop", Claim: "new", Phase: "Pending", SizeBytes: gib},
		{Volume: "pvc-8", Namespace: "store", Claim: "moved", Phase: "Lost", SizeBytes: gib, Mine: true, Pods: []string{"db-3"}},
	}
	deleted := time.Date(2026, 5, 2, 12, 0, 0, 0, time.UTC)
	replaced := &skeinv1.VolumeInfo{
		Volume: "pvc-2", Namespace: "default", Claim: "data", Node: "n1", UsedBytes: 4096, Measured: true, Mine: true, KeptUntil: deleted.Add(volume.DeletedRetention).Unix(), Replaced: true,
		Made: deleted.Add(-24 * time.Hour).Unix(), UnusedSince: deleted.Add(-5 * time.Second).Unix(), Remains: []*skeinv1.VolumeRemains{{Node: "n3", Since: deleted.Unix(), Written: deleted.Unix() - 9}},
	}
	if len(req.GetClaims()) > 0 {
		all = append(all, replaced)
	}
	if req.GetNamespace() == "restored" {
		replaced.Volume = "pvc-0123abcd-4567"
		replaced.KeptUntil = in(49 * time.Hour)
		return &skeinv1.ListVolumesResponse{Volumes: []*skeinv1.VolumeInfo{replaced}}, nil
	}
	if req.GetNamespace() == "reverting" {
		return revertingVolume(req), nil
	}
	if req.GetNamespace() == "copied" {
		return &skeinv1.ListVolumesResponse{Volumes: []*skeinv1.VolumeInfo{{Volume: "pvc-7", Namespace: "copied", Claim: "outdated", Node: "n1", Phase: "Bound"}}}, nil
	}
	return &skeinv1.ListVolumesResponse{
		Notices: []string{"cannot get volume usage from node n9: the node is down"},
		Volumes: slices.DeleteFunc(all, func(v *skeinv1.VolumeInfo) bool {
			return req.GetNamespace() != "" && v.GetNamespace() != req.GetNamespace() || len(req.GetClaims()) > 0 && !slices.Contains(req.GetClaims(), v.GetClaim())
		}),
	}, nil
}

func (f *fake) RemoveVolumes(_ context.Context, req *skeinv1.RemoveVolumesRequest) (*skeinv1.RemoveVolumesResponse, error) {
	removed := &skeinv1.RemovedVolume{Claim: req.GetClaims()[0], Volume: "pvc-1"}
	if removed.GetClaim() == "wbe" {
		return nil, apiError(connect.CodeNotFound, clierr.ExitFailed, "", "persistentvolumeclaim %q not found in namespace %s", "wbe", req.GetNamespace())
	}
	if removed.GetClaim() == "busy" {
		return nil, apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, "delete the Pods that use it first", "persistentvolumeclaim %q is in use by pod/db-1; nothing was changed", "busy")
	}
	if !req.GetNow() {
		removed.KeptUntil = time.Date(2026, 5, 8, 12, 0, 0, 0, time.UTC).Unix()
	}
	return &skeinv1.RemoveVolumesResponse{Removed: []*skeinv1.RemovedVolume{removed}}, nil
}

func (f *fake) RemoveRemains(context.Context, *skeinv1.RemoveRemainsRequest) (*skeinv1.RemoveRemainsResponse, error) {
	return &skeinv1.RemoveRemainsResponse{}, nil
}

func (f *fake) CopyVolume(_ context.Context, req *skeinv1.CopyVolumeRequest, stream skeinv1connect.VolumeServiceCopyVolumeServerStream) error {
	if req.GetClaim() == "wbe" {
		return apiError(connect.CodeNotFound, clierr.ExitFailed, "", "persistentvolumeclaim %q not found in namespace %s", "wbe", req.GetNamespace())
	}
	if req.GetClaim() == "election" && f.count("copy election") == 0 {
		return apiError(connect.CodeUnavailable, clierr.ExitNoLeader, "", "the leader, node n3, is not responding")
	}
	if req.GetClaim() == "automatic" {
		return stream.Send(&skeinv1.CopyVolumeResponse{Node: "n2", Done: true, Mirror: true, TimeMs: time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC).UnixMilli()})
	}
	for _, m := range []*skeinv1.CopyVolumeResponse{
		{Node: "n2", BytesRead: 1e6, BytesTotal: 2e6, BytesSent: 1000},
		{Node: "n2", Done: true, TimeMs: time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC).UnixMilli(), Bytes: 2e6, Files: 3, FrozenUs: 12_000},
		{Node: "n3", Done: true, Problem: "the disk of node n3 does not have enough free space for the replica"},
	} {
		if m.GetNode() == "n3" && req.GetClaim() == "data" {
			break
		}
		if err := stream.Send(m); err != nil {
			return err
		}
	}
	return nil
}

// fakeUnknownVolumes has no volume that the cluster does not know.
type fakeUnknownVolumes struct {
	skeinv1connect.UnimplementedUnknownVolumeServiceHandler
}

func (fakeUnknownVolumes) ListUnknownVolumes(context.Context, *skeinv1.ListUnknownVolumesRequest) (*skeinv1.ListUnknownVolumesResponse, error) {
	return &skeinv1.ListUnknownVolumesResponse{}, nil
}
