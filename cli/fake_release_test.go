package cli

import (
	"context"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// hasReleases reports whether the server supports releases. In other modes, it is an older one.
func (f *fake) hasReleases() bool { return strings.HasPrefix(f.currentMode(), "releases") }

// runsReleases reports whether the server accepts SubmitRelease.
func (f *fake) runsReleases() bool { return strings.HasPrefix(f.currentMode(), "releases-run") }

// SubmitRelease refuses the first three submissions. Its plans have only the removals.
func (f *fake) SubmitRelease(_ context.Context, req *skeinv1.SubmitReleaseRequest) (*skeinv1.SubmitReleaseResponse, error) {
	if !req.GetApply().GetDryRun() && f.count("submit") < 3 {
		return &skeinv1.SubmitReleaseResponse{HeldBy: "a snapshot", HeldHint: "check the volumes"}, nil
	}

	plan := &skeinv1.ReleasePlan{}
	for _, ref := range req.GetRemove() {
		plan.Removes = append(plan.Removes, ref.GetName())
	}
	return &skeinv1.SubmitReleaseResponse{Plan: plan}, nil
}

func (f *fake) RecordRelease(ctx context.Context, req *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error) {
	switch {
	case !f.hasReleases():
		return f.UnimplementedRolloutServiceHandler.RecordRelease(ctx, req)
	case f.runsReleases():
		return &skeinv1.RecordReleaseResponse{RunsReleases: true}, nil
	case f.currentMode() == "releases-held", f.count("hold") == 0:
		return &skeinv1.RecordReleaseResponse{HeldBy: "release 2 by ben"}, nil
	case req.GetStep() == skeinv1.ReleaseStep_RELEASE_STEP_BEGIN && f.count("begin") == 0:
		return &skeinv1.RecordReleaseResponse{Number: 3, Pending: true}, nil
	case req.GetStep() == skeinv1.ReleaseStep_RELEASE_STEP_BEGIN:
		return &skeinv1.RecordReleaseResponse{Number: 3, Warnings: []string{"cannot take a snapshot of persistentvolumeclaim/data"}}, nil
	case req.GetOutcome() == skeinv1.ReleaseOutcome_RELEASE_OUTCOME_FAILED:
		return &skeinv1.RecordReleaseResponse{Number: 3, DataWarning: "the data was not rolled back", DataHint: `run "skein rollout undo --data -n shop"`}, nil
	}
	return &skeinv1.RecordReleaseResponse{Number: 3}, nil
}

func (f *fake) ListReleases(ctx context.Context, req *skeinv1.ListReleasesRequest) (*skeinv1.ListReleasesResponse, error) {
	if !f.hasReleases() {
		return f.UnimplementedRolloutServiceHandler.ListReleases(ctx, req)
	}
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

func (f *fake) UndoRelease(ctx context.Context, req *skeinv1.UndoReleaseRequest) (*skeinv1.UndoPlan, error) {
	switch {
	case !f.hasReleases():
		return f.UnimplementedRolloutServiceHandler.UndoRelease(ctx, req)
	case req.GetTo() == 9:
		return nil, apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, "", "the snapshot has expired; nothing was changed")
	}

	plan := &skeinv1.UndoPlan{From: max(2, req.GetTo()+1), To: max(1, req.GetTo()), HasData: true, Changes: []*skeinv1.Applied{{Object: deploy("web"), Action: "configured"}}}
	if req.GetData() {
		plan.Claims = []string{"data", "uploads"}
		plan.Pods = []string{"db-1", "web-1"}
		plan.SnapshotAt = time.Now().Add(-time.Hour).Unix()
		plan.Bytes = 3 << 20
		plan.Discards = req.GetDiscard()
	}
	return plan, nil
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
