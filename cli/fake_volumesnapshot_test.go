package cli

import (
	"cmp"
	"context"
	"path"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakeSnapshots serves the snapshots of the claims "data" and "wal". The name of a snapshot selects
// the outcome of a call.
type fakeSnapshots struct {
	skeinv1connect.UnimplementedVolumeSnapshotServiceHandler
	fake *fake
}

var snapshotExpiry = time.Date(2099, 5, 8, 12, 0, 0, 0, time.UTC).Unix()

func threeHoursAgo() int64 { return time.Now().Add(-3*time.Hour - 10*time.Second).Unix() }

func listedSnapshots() []*skeinv1.VolumeSnapshotInfo {
	return []*skeinv1.VolumeSnapshotInfo{
		{Name: "old", At: threeHoursAgo(), Nodes: []string{"n3"}, Unavailable: true, Reason: "failover", Expires: snapshotExpiry, Claims: []string{"data"}},
		{Name: "nightly", At: threeHoursAgo(), Bytes: 12 << 20, Measured: true, Nodes: []string{"n1", "n2"}, Reason: "user", Claims: []string{"data", "wal"}},
	}
}

// revertingVolume lists a volume that has snapshots and a revert that makes no progress.
func revertingVolume(req *skeinv1.ListVolumesRequest) *skeinv1.ListVolumesResponse {
	v := &skeinv1.VolumeInfo{
		Volume: "pvc-1", Namespace: req.GetNamespace(), Claim: "data", Node: "n1", Phase: "Bound", SizeBytes: 4 * gib, UsedBytes: gib, Measured: true,
		Mirror: &skeinv1.VolumeMirrorInfo{SnapshotBytes: 12 << 20, Revert: "stopping the Pods", RevertProblem: "no room"},
	}
	if req.GetSnapshots() {
		v.Snapshots = listedSnapshots()
	}
	return &skeinv1.ListVolumesResponse{Volumes: []*skeinv1.VolumeInfo{v}}
}

func (f fakeSnapshots) check(claim string) error {
	if claim == "logs" {
		return apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, `run "skein volume mirror logs" to convert it`, "persistentvolumeclaim/logs is a directory volume")
	}
	return nil
}

// loseLeader fails the first call with each request ID. A client that changes its ID never succeeds.
func (f fakeSnapshots) loseLeader(requestID string) error {
	if f.fake.count("request "+requestID) > 0 {
		return nil
	}
	return apiError(connect.CodeUnavailable, clierr.ExitNoLeader, "", "this node is no longer the leader")
}

func (f fakeSnapshots) TakeVolumeSnapshot(ctx context.Context, req *skeinv1.TakeVolumeSnapshotRequest, stream skeinv1connect.VolumeSnapshotServiceTakeVolumeSnapshotServerStream) error {
	if err := f.check(req.GetClaim()); err != nil {
		return err
	}

	if path.IsAbs(req.GetClaim()) {
		return stream.Send(&skeinv1.TakeVolumeSnapshotResponse{
			Progress: &skeinv1.AwaitResponse{Done: true}, Name: req.GetName(), Claims: []string{"cache"}, Directories: []string{"./ghost"},
		})
	}

	switch req.GetName() {
	case "election":
		if err := f.loseLeader(req.GetRequestId()); err != nil {
			return err
		}
	case "slow":
		if err := stream.Send(&skeinv1.TakeVolumeSnapshotResponse{Progress: &skeinv1.AwaitResponse{Summary: "taking the snapshot"}}); err != nil {
			return err
		}
		<-ctx.Done()
		return ctx.Err()
	case "broken":
		return stream.Send(&skeinv1.TakeVolumeSnapshotResponse{
			Progress: &skeinv1.AwaitResponse{Done: true, ExitCode: clierr.ExitFailed, Error: "the snapshot was not taken: the hook failed"},
		})
	}
	return stream.Send(&skeinv1.TakeVolumeSnapshotResponse{
		Progress: &skeinv1.AwaitResponse{Done: true}, Name: cmp.Or(req.GetName(), "20261230-010203"), Claims: []string{"data", "wal"},
		Warnings: []string{`the snapshot leaves out persistentvolumeclaim/logs; run "skein volume mirror logs" to convert it`},
	})
}

func (f fakeSnapshots) ListVolumeSnapshots(_ context.Context, req *skeinv1.ListVolumeSnapshotsRequest) (*skeinv1.ListVolumeSnapshotsResponse, error) {
	if err := f.check(req.GetClaim()); err != nil {
		return nil, err
	}
	if path.IsAbs(req.GetClaim()) {
		return &skeinv1.ListVolumeSnapshotsResponse{Snapshots: []*skeinv1.VolumeSnapshotInfo{
			{Name: "lost", At: threeHoursAgo(), Reason: "user", Unavailable: true, Problem: "its snapshot was lost"},
			{Name: "good", At: threeHoursAgo(), Reason: "user", Nodes: []string{"n1"}, Directories: []string{"./ghost", "./my data"}},
		}}, nil
	}
	if req.GetClaim() != "data" {
		return &skeinv1.ListVolumeSnapshotsResponse{}, nil
	}
	return &skeinv1.ListVolumeSnapshotsResponse{Snapshots: listedSnapshots()}, nil
}

func (fakeSnapshots) DeleteVolumeSnapshot(context.Context, *skeinv1.DeleteVolumeSnapshotRequest) (*skeinv1.DeleteVolumeSnapshotResponse, error) {
	return &skeinv1.DeleteVolumeSnapshotResponse{Claims: []string{"data", "wal"}}, nil
}

func (fakeSnapshots) KeepVolumeSnapshot(context.Context, *skeinv1.KeepVolumeSnapshotRequest) (*skeinv1.KeepVolumeSnapshotResponse, error) {
	return &skeinv1.KeepVolumeSnapshotResponse{Claims: []string{"data", "wal"}}, nil
}

func (fakeSnapshots) SkipResyncSnapshot(context.Context, *skeinv1.SkipResyncSnapshotRequest) (*skeinv1.SkipResyncSnapshotResponse, error) {
	return &skeinv1.SkipResyncSnapshotResponse{}, nil
}

func (f fakeSnapshots) PreviewVolumeRevert(_ context.Context, req *skeinv1.PreviewVolumeRevertRequest) (*skeinv1.VolumeRevertPlan, error) {
	if err := f.check(req.GetClaim()); err != nil {
		return nil, err
	}
	plan := &skeinv1.VolumeRevertPlan{
		SnapshotId: "id-" + req.GetName(), At: threeHoursAgo(), Claims: []string{"data", "wal"}, LeftOut: []string{"logs"}, Pods: []string{"db-0"},
	}
	if path.IsAbs(req.GetClaim()) {
		plan.Claims = nil
		plan.Directories = append(changedDirectories(), &skeinv1.DirectoryChanges{Name: "/srv/photos", Problem: "another project wrote to it"})
	}
	if req.GetDiscard() {
		plan.Discards = true
		plan.DiscardedSnapshots = []string{"noon"}
	}
	return plan, nil
}

func (f fakeSnapshots) RevertVolume(_ context.Context, req *skeinv1.RevertVolumeRequest, stream skeinv1connect.VolumeSnapshotServiceRevertVolumeServerStream) error {
	started := &skeinv1.VolumeRevertPlan{Claims: []string{"data", "wal"}, SinceNs: 7}
	if len(req.GetDirectories()) > 0 {
		started.Claims = nil
	}
	if err := stream.Send(&skeinv1.RevertVolumeResponse{Progress: &skeinv1.AwaitResponse{Summary: "stopping the Pods"}, Started: started}); err != nil {
		return err
	}

	last := &skeinv1.RevertVolumeResponse{
		Progress: &skeinv1.AwaitResponse{Done: true}, Started: started, Reverted: true,
		SetAside: &skeinv1.VolumeSnapshotInfo{Name: "before-revert", Expires: snapshotExpiry},
	}
	switch req.GetName() {
	case "election":
		if err := f.loseLeader(req.GetRequestId()); err != nil {
			return err
		}
	case "broken":
		last = &skeinv1.RevertVolumeResponse{
			Progress: &skeinv1.AwaitResponse{Done: true, ExitCode: clierr.ExitFailed, Error: "the revert failed: no room; the data is as it was before"},
		}
	case "crashing":
		last.Progress = &skeinv1.AwaitResponse{Done: true, ExitCode: clierr.ExitNotConverged, Error: "timed out"}
	}
	return stream.Send(last)
}
