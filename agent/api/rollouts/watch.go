package rollouts

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// exitRolledBack is the exit code of a release that has failed and was rolled back.
const exitRolledBack = 4

var exitCodes = map[release.Cause]int32{
	release.CauseNotReady:   backend.ExitPending,
	release.CauseRolledBack: exitRolledBack,
	release.CauseInvalid:    backend.ExitUsage,
	release.CauseDenied:     backend.ExitDenied,
}

// WatchRelease reports the progress of a release until it has ended.
func (r *handler) WatchRelease(ctx context.Context, req *skeinv1.WatchReleaseRequest, stream skeinv1connect.RolloutServiceWatchReleaseServerStream) error {
	key := object.ProjectHistoryKey(backend.NamespaceOrDefault(req.GetNamespace()))
	watch := r.Cfg.Consensus.Store().Changed(state.Selector{Kind: key.Kind, Namespace: key.Namespace})
	defer watch.Close()

	var sent *skeinv1.ReleaseProgress
	for {
		leaderChanged := r.Cfg.Consensus.LeaderChanged()
		if !r.Cfg.Consensus.IsLeader() {
			return backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, `the release continues; check it with "skein rollout status"`, "this node is no longer the leader")
		}

		progress, err := r.releaseProgress(key, cmp.Or(req.GetId(), sent.GetId()))
		if err != nil {
			return err
		}
		isPast := req.GetId() == "" && sent == nil && progress.GetDone()
		if isPast && progress.GetFailure() == nil {
			changes, err := changesSinceRelease(r.Cfg.Consensus.Store(), key.Namespace)
			if err != nil {
				return err
			}
			progress.Warnings = slices.Concat(progress.GetWarnings(), changes)
		}
		if progress.GetTrial() != nil && !r.ReadsLogs(ctx, key.Namespace) {
			progress.Trial.Log = nil
		}
		if !proto.Equal(progress, sent) {
			sent = proto.CloneOf(progress)
			if err := stream.Send(progress); err != nil || progress.GetDone() {
				return err
			}
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-watch.C():
		case <-leaderChanged:
		}
	}
}

// releaseProgress returns the state of the release with an ID, or of the newest one.
func (r *handler) releaseProgress(key state.Key, id string) (*skeinv1.ReleaseProgress, error) {
	h, err := object.ReadHistory(r.Cfg.Consensus.Store(), key)
	if err != nil {
		return nil, err
	}

	if t := h.Trial; t != nil {
		isNewest := id == "" && t.Active()
		if isNewest || id == t.ID {
			return r.trialProgress(h), nil
		}
	}
	if id == "" && h.Undo != nil {
		id = h.Undo.ID
	}
	rel := h.Newest(func(rel *release.Release) bool { return id == "" || rel.ID == id })

	switch {
	case h.RunOf(rel) != nil, h.Run != nil && h.Run.ID == id:
		return r.runProgress(h), nil
	case h.Undo != nil && h.Undo.ID == id:
		return &skeinv1.ReleaseProgress{Id: id, Outcome: string(release.InProgress), Activity: h.DescribeUndo(r.Cfg.Now())}, nil
	case rel != nil:
		return recordedProgress(h, rel), nil
	case id == "":
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `each "skein apply" that changes a Compose project records one`, "%s has no releases", h.Subject())
	case h.LastUndo != nil && h.LastUndo.ID == id:
		return nil, backend.Errorf(connect.CodeAborted, backend.ExitFailed, h.Command("history"), "the undo failed: %s", h.LastUndo.Problem)
	}
	return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, h.Command("history"), "%s was deleted or has had other releases meanwhile", h.Subject())
}

// trialProgress returns the state of the trial's release. The trial alone decides whether it has failed.
func (r *handler) trialProgress(h *release.History) *skeinv1.ReleaseProgress {
	t := h.Trial
	out := &skeinv1.ReleaseProgress{Id: t.ID, Number: t.Number}
	if h.Run != nil && h.Run.ID == t.ID {
		out = r.runProgress(h)
	}

	out.Outcome = string(t.Outcome())
	out.Summary = cmp.Or(t.Summary(), out.GetSummary())
	out.Warnings = slices.Concat(out.GetWarnings(), t.Warnings)
	out.Failure = failureOf(t.Problem)
	out.Halted = t.Problem != nil
	out.Done = !t.Active() || t.IsStuck()
	out.Returning = out.GetHalted() && !out.GetDone()
	out.Trial = &skeinv1.TrialProgress{
		Phase: string(t.Phase), Verdict: string(t.Verdict), Undone: t.Undone, Stuck: t.IsStuck(), Previous: t.Previous, Log: t.Log, Remarks: t.Remarks,
	}

	if t.Active() {
		out.Activity = t.Activity()
	} else if !t.Paused.IsZero() {
		out.Trial.PausedMs = t.Ended.Sub(t.Paused).Milliseconds()
	}
	if t.Undone {
		out.Failure.Info.ExitCode = exitRolledBack
	}
	switch {
	case updatestatus.UndoHangs(h, r.Cfg.Now()):
		out.Failure.Info.Hint = "the project stays closed; " + updatestatus.HangingUndoAdvice
	case t.IsStuck() && t.Repeated(): // the right undo depends on the kinds of storage
		out.Failure.Info.Hint = "the project stays closed while this version fails; to open it with the data as it is, " + applyhint.Run(h.Namespace) +
			` with a version that works, and add --pull for a newer image of its tag; "skein status" shows the undo, and which data that returns`
	case t.IsStuck():
		undo := h.Command("undo", "--to-revision", strconv.FormatInt(t.Previous, 10))
		out.Failure.Info.Hint = "the project stays closed; to open it with the data as it is, " + applyhint.Run(h.Namespace) +
			` with a version that works, or "` + undo + `"`
	}
	return out
}

func (r *handler) runProgress(h *release.History) *skeinv1.ReleaseProgress {
	run := h.Run
	out := &skeinv1.ReleaseProgress{
		Id: run.ID, Number: run.Number, Outcome: string(run.Outcome()), Summary: run.Summary(), Warnings: run.Warnings, Failure: failureOf(run.Failure()),
		AwaitsSnapshot: h.Pending() != nil, Written: run.Written(), Halted: run.Halt != nil, Returning: run.Returning(), Done: !run.Active(),
	}
	if run.Review != nil {
		out.Warnings = slices.Concat(run.Warnings, run.Review.Remarks)
	}
	if run.Review.IsFailing() && run.Failure() == nil { // visitors already reach the new version
		out.Warnings = append(out.Warnings, "the new version does not pass its checks yet: "+run.Review.Failing)
	}
	if run.Active() {
		out.Activity = h.Activity()
	}

	for _, step := range run.Select(func(s *release.Step) bool { return s.Service != "" }) {
		out.Services = append(out.Services, serviceProgress(h, step))
	}
	for _, change := range run.Done {
		out.Applied = append(out.Applied, &skeinv1.Applied{Object: backend.RefOf(observe.KeyOf(h.Namespace, change.Ref)), Action: change.Action})
	}
	for _, f := range run.Files {
		if f.Count > 0 || f.State == release.FileConflict {
			out.Files = append(out.Files, &skeinv1.FileProgress{Claim: f.Claim, Written: int32(f.Count), Conflict: f.State == release.FileConflict})
		}
	}

	if out.GetFailure() == nil {
		return out
	}
	out.Failure.Irreversible = h.RunOf(h.Head()).Irreversible()
	if warning := object.RunWarning(r.Cfg.Consensus.Store(), h); warning != nil {
		warning = history.WithoutRefusedUndo(r.Cfg.Consensus.Store(), h.Namespace, warning)
		out.Failure.DataWarning = warning.Text
		out.Failure.DataHint = warning.Advice()
	}
	return out
}

func serviceProgress(h *release.History, step *release.Step) *skeinv1.ReleaseService {
	out := &skeinv1.ReleaseService{Name: step.Service, State: string(step.ServiceState()), Migration: step.Migration, Excused: step.Excused}
	if step.Written() && !step.KeptStopped {
		out.Workload = backend.RefOf(observe.KeyOf(h.Namespace, step.Workload))
	}

	for i := range h.Run.Steps {
		for _, e := range h.Run.Steps[i].Needs {
			if e.On == step.Service {
				out.HealthTimeoutMs = max(out.GetHealthTimeoutMs(), e.Timeout.Milliseconds())
			}
		}
	}
	return out
}

// recordedProgress returns the state of a release that has no run, or no longer.
func recordedProgress(h *release.History, rel *release.Release) *skeinv1.ReleaseProgress {
	out := &skeinv1.ReleaseProgress{
		Id: rel.ID, Number: rel.Number, Outcome: string(rel.Outcome), Summary: rel.Summary, Services: recordedServices(rel),
		Done: rel.Outcome != release.InProgress && rel.Outcome != release.RollingOut,
	}
	if !out.GetDone() || rel.Outcome == release.Succeeded {
		return out
	}

	problem := &release.Problem{Message: h.Label(rel.Number) + " did not succeed", Hint: h.Command("history")}

	out.Failure = failureOf(cmp.Or(rel.Problem, problem))
	if rel.Outcome == release.RolledBack {
		out.Failure.Info.ExitCode = exitRolledBack
	}
	return out
}

func recordedServices(rel *release.Release) (services []*skeinv1.ReleaseService) {
	for _, s := range rel.Services {
		services = append(services, &skeinv1.ReleaseService{Name: s.Name, State: string(s.State)})
	}
	return services
}

// failureOf converts a problem, which may be nil.
func failureOf(p *release.Problem) *skeinv1.ReleaseFailure {
	if p == nil {
		return nil
	}

	info := &skeinv1.ErrorInfo{Hint: p.Hint, ExitCode: cmp.Or(exitCodes[p.Cause], backend.ExitFailed)}
	return &skeinv1.ReleaseFailure{Message: p.Message, Service: p.Service, Info: info, NoSnapshot: p.NoSnapshot}
}
