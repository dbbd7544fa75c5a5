package cli

import (
	"context"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// SubmitRelease has the results of Apply, and leaves no release to watch. Its plans have only the removals.
// In mode "releases-busy", it refuses the first three submissions.
func (f *fake) SubmitRelease(ctx context.Context, req *skeinv1.SubmitReleaseRequest) (*skeinv1.SubmitReleaseResponse, error) {
	dryRun := req.GetApply().GetDryRun()
	switch mode := f.currentMode(); {
	case mode == "releases-busy" && !dryRun && f.count("submit") < 3:
		return &skeinv1.SubmitReleaseResponse{HeldBy: "a snapshot", HeldHint: "check the volumes"}, nil
	case mode == "previous-held" && dryRun:
		return &skeinv1.SubmitReleaseResponse{Plan: &skeinv1.ReleasePlan{}}, nil
	case req.GetOneOff() && dryRun:
		return &skeinv1.SubmitReleaseResponse{}, nil
	}

	applied, err := f.Apply(ctx, req.GetApply())
	if err != nil {
		return nil, err
	}

	removal := "deleted"
	if req.GetPrune() {
		removal = "pruned"
	}
	resp := &skeinv1.SubmitReleaseResponse{Applied: applied.GetApplied(), Warnings: applied.GetWarnings(), Plan: &skeinv1.ReleasePlan{}}
	for _, ref := range req.GetRemove() {
		ref.Kind = resource.LookupKind(ref.GetKind()).Names[0]
		resp.Plan.Removes = append(resp.Plan.Removes, ref.GetName())
		resp.Applied = append(resp.Applied, &skeinv1.Applied{Object: ref, Action: removal})
	}
	return resp, nil
}

func (f *fake) RecordRelease(context.Context, *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error) {
	mode := f.currentMode()
	if mode == "releases-held" || mode == "releases" && f.count("hold") == 0 {
		return &skeinv1.RecordReleaseResponse{HeldBy: "release 2 by ben"}, nil
	}
	return &skeinv1.RecordReleaseResponse{}, nil
}

// WatchRelease reports a release that has succeeded.
func (f *fake) WatchRelease(_ context.Context, req *skeinv1.WatchReleaseRequest, stream skeinv1connect.RolloutServiceWatchReleaseServerStream) error {
	return stream.Send(&skeinv1.ReleaseProgress{Id: req.GetId(), Outcome: "succeeded", Written: true, Done: true})
}

func (f *fake) CancelRelease(context.Context, *skeinv1.CancelReleaseRequest) (*skeinv1.CancelReleaseResponse, error) {
	return &skeinv1.CancelReleaseResponse{}, nil
}

func (f *fake) ListReleases(context.Context, *skeinv1.ListReleasesRequest) (*skeinv1.ListReleasesResponse, error) {
	images := func(digit string) []*skeinv1.ReleaseImage {
		return []*skeinv1.ReleaseImage{{Service: "db", Reference: "db:1"}, {Service: "web", Reference: "web:1", Digest: "sha256:" + strings.Repeat(digit, 64)}}
	}
	updates := []*skeinv1.UpdateInfo{{Reference: "web:1", Summary: "an update is \x1b[2Javailable"}}
	return &skeinv1.ListReleasesResponse{Trial: "the trial failed", Updates: updates, Releases: []*skeinv1.ReleaseInfo{
		{
			Number: 2, At: time.Now().Unix(), User: "ci", Outcome: "rolled back", Images: images("2"), Verdict: "failed", Problem: "web \x1b[2Jexited",
			Commit: &skeinv1.GitCommit{Hash: "0123456789ab", Subject: "drop \x1b[2Ja column", Dirty: true},
		},
		{Number: 1, At: time.Now().Unix(), Outcome: "succeeded", Origin: "found running", Images: images("1"), DataUntil: time.Now().Add(time.Hour).Unix()},
	}}, nil
}

func (f *fake) UndoRelease(_ context.Context, req *skeinv1.UndoReleaseRequest) (*skeinv1.UndoPlan, error) {
	if req.GetTo() == 9 {
		return nil, apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, "", "the snapshot has expired; nothing was changed")
	}

	plan := &skeinv1.UndoPlan{From: max(2, req.GetTo()+1), To: max(1, req.GetTo()), HasData: true, Changes: []*skeinv1.Applied{{Object: deploy("web"), Action: "configured"}}}
	if req.GetData() {
		plan.Claims = []string{"data", "uploads"}
		plan.Pods = []string{"db-1", "web-1"}
		plan.SnapshotAt = time.Now().Add(-time.Hour).Unix()
		plan.WhileRunning = true
		plan.Bytes = 3 << 20
		plan.Discards = req.GetDiscard()
	}
	if req.GetData() && req.GetAllowDirectories() && strings.HasPrefix(req.GetNamespace(), "wiki") {
		plan.Directories = changedDirectories()
		plan.Kept = []string{"/srv/photos", "/mnt/nfs"}
		plan.KeptReasons = map[string]string{"/srv/photos": "it is larger than 100 GB"}
	}
	if req.GetNamespace() == "wiki" {
		plan.Claims = nil
		plan.HasData = req.GetAllowDirectories()
	}
	return plan, nil
}

func changedDirectories() []*skeinv1.DirectoryChanges {
	return []*skeinv1.DirectoryChanges{
		{
			Name: "/srv/wiki/my data", Label: "./my data", Deleted: 12, Replaced: 1, Restored: 3,
			DeletedNames: []string{"a.txt", "b.txt"}, ReplacedNames: []string{"wiki.db"}, Left: []string{".git"},
		},
		{Name: "cache", Label: "persistentvolumeclaim/cache"},
	}
}

func (f *fake) AwaitUndo(ctx context.Context, _ *skeinv1.AwaitUndoRequest, stream skeinv1connect.RolloutServiceAwaitUndoServerStream) error {
	if err := stream.Send(&skeinv1.AwaitUndoResponse{Progress: &skeinv1.AwaitResponse{Summary: "reverting the data"}}); err != nil {
		return err
	}
	if f.currentMode() == "releases-slow" {
		<-ctx.Done()
		return ctx.Err()
	}
	if f.count("undo") == 0 {
		return notLeaderError()
	}

	return stream.Send(&skeinv1.AwaitUndoResponse{
		Progress: &skeinv1.AwaitResponse{Done: true}, SetAside: "before-revert", SetAsideUntil: time.Now().Unix(),
		Workloads: []*skeinv1.Applied{{Object: deploy("web"), Awaitable: true}},
	})
}
