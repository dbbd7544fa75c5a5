package rollouts

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/undocheck"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const defaultUndoTimeout = 2 * time.Minute

var errNoReleases = backend.Errorf(connect.CodeUnimplemented, backend.ExitFailed, "", "this server does not record releases")

// userName returns the caller's name in a release.
func userName(ctx context.Context) string {
	caller := backend.CallerFrom(ctx)
	return cmp.Or(backend.Printable(caller.Description), caller.Name)
}

// RecordRelease takes, renews or ends the reservation of a Compose project.
func (r *handler) RecordRelease(ctx context.Context, req *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error) {
	req.Namespace = backend.NamespaceOrDefault(req.GetNamespace())
	if err := r.authorizeApply(ctx, req.GetNamespace()); err != nil {
		return nil, err
	}
	if req.GetStep() == skeinv1.ReleaseStep_RELEASE_STEP_BEGIN || req.GetChanges() { // the client writes the objects itself
		return nil, backend.CheckCLI(backend.UnknownFormat)
	}
	if r.Cfg.Releases == nil {
		return nil, errNoReleases
	}
	return r.Cfg.Releases.RecordRelease(ctx, userName(ctx), req)
}

// ListReleases lists the releases of a project. It reveals none of their objects.
func (r *handler) ListReleases(ctx context.Context, req *skeinv1.ListReleasesRequest) (*skeinv1.ListReleasesResponse, error) {
	age, err := r.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	store := r.Cfg.Consensus.Store()
	h, err := object.ReadHistory(store, object.ProjectHistoryKey(backend.NamespaceOrDefault(req.GetNamespace())))
	if err != nil {
		return nil, err
	}

	out := &skeinv1.ListReleasesResponse{Undo: h.DescribeUndo(r.Cfg.Now()), AgeMs: age.Milliseconds()}
	if err := r.describeUpdates(out, h); err != nil {
		return nil, err
	}

	directories, err := object.DirectoriesOf(store, h.Namespace)
	if err != nil {
		return nil, err
	}

	findSnapshot := object.SnapshotFinder(store, h.Namespace)
	for _, rel := range slices.Backward(h.Releases) {
		info := &skeinv1.ReleaseInfo{
			Number: rel.Number, At: rel.At.Unix(), User: rel.User, Commit: rel.Commit.Message(), Outcome: string(rel.Outcome), Origin: originText(&rel),
			Services: recordedServices(&rel), Summary: rel.Summary, Verdict: string(rel.Verdict),
		}
		if rel.Verdict != "" && rel.Problem != nil {
			info.Problem = updatestatus.Printable(rel.Problem.Message)
		}
		for _, image := range rel.Images {
			info.Images = append(info.Images, &skeinv1.ReleaseImage{Service: image.Service, Reference: image.Reference, Digest: image.Digest})
		}
		until := object.DataKeptUntil(store, h.Namespace, rel.Data)
		if !until.IsZero() && !history.MoveEndedDataUndo(r.Cfg.Consensus.Store(), r.Cfg.Sealer, h, &rel) {
			info.DataUntil = until.Unix()
			info.DataKeptAs = string(keptAs(findSnapshot(rel.Data)))
		}
		addDirectories(info, directories, rel.Data)
		out.Releases = append(out.Releases, info)
	}
	return out, nil
}

// keptAs returns why a snapshot is kept. It may be nil.
func keptAs(snapshot *storage.Snapshot) storage.KeepReason {
	switch {
	case snapshot == nil:
		return ""
	case snapshot.KeptByUser():
		return storage.KeepByUser
	}
	return snapshot.KeptAs
}

func originText(r *release.Release) string {
	switch {
	case r.Origin == release.Found:
		return "found running"
	case r.Origin == release.ByUpdate:
		return "automatic update"
	case r.Origin != release.ByUndo:
		return ""
	case r.WithData:
		return fmt.Sprintf("undo to release %d with its data", r.ReturnsTo)
	}
	return fmt.Sprintf("undo to release %d", r.ReturnsTo)
}

// UndoRelease previews or starts an undo.
func (r *handler) UndoRelease(ctx context.Context, req *skeinv1.UndoReleaseRequest) (*skeinv1.UndoPlan, error) {
	if r.Cfg.Releases == nil {
		return nil, errNoReleases
	}
	req.Namespace = backend.NamespaceOrDefault(req.GetNamespace())
	revertTo := func(d *appsv1.Deployment, target *object.Revision) error {
		_, err := r.revertTo(d, target)
		return err
	}

	submitter := r.Submitter(ctx)
	submitter.Manager = ownership.AsUndo(submitter.Manager)
	return r.Cfg.Releases.UndoRelease(ctx, undocheck.Request{
		UndoReleaseRequest: req, User: userName(ctx), Writer: r.Writer(ctx), Submitter: submitter, CheckImages: r.CheckImages, RevertTo: revertTo,
	})
}

// AwaitUndo reports the progress of an undo until it has ended.
func (r *handler) AwaitUndo(ctx context.Context, req *skeinv1.AwaitUndoRequest, stream skeinv1connect.RolloutServiceAwaitUndoServerStream) error {
	namespace := backend.NamespaceOrDefault(req.GetNamespace())
	key := object.ProjectHistoryKey(namespace)
	if req.GetDeployment() != "" {
		key = object.DeploymentHistoryKey(namespace, req.GetDeployment())
	}
	timeout := cmp.Or(time.Duration(max(0, req.GetTimeoutMs()))*time.Millisecond, defaultUndoTimeout)

	watch := r.Cfg.Consensus.Store().Changed(state.Selector{Kind: key.Kind, Namespace: key.Namespace})
	defer watch.Close()
	timer := time.NewTimer(timeout)
	defer timer.Stop()

	var sent *skeinv1.AwaitUndoResponse
	for {
		leaderChanged := r.Cfg.Consensus.LeaderChanged()
		if !r.Cfg.Consensus.IsLeader() {
			return backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, `the undo continues; check it with "skein status"`, "this node is no longer the leader")
		}
		resp, err := r.undoProgress(key, req.GetId())
		if err != nil {
			return err
		}
		if !proto.Equal(resp, sent) {
			if err := stream.Send(resp); err != nil || resp.GetProgress().GetDone() {
				return err
			}
			sent = resp
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-watch.C():
		case <-leaderChanged:
		case <-timer.C:
			step := resp.GetProgress().GetSummary()
			resp.Progress = &skeinv1.AwaitResponse{
				Done: true, ExitCode: backend.ExitPending, Error: "timed out after " + timeout.String() + ": " + step,
				Hint: `the undo continues; check it with "skein status"`,
			}
			return stream.Send(resp)
		}
	}
}

func (r *handler) undoProgress(key state.Key, id string) (*skeinv1.AwaitUndoResponse, error) {
	h, err := object.ReadHistory(r.Cfg.Consensus.Store(), key)
	if err != nil {
		return nil, err
	}
	u := h.Undo
	if u == nil || u.ID != id {
		u = h.LastUndo
	}
	if u == nil || u.ID != id {
		return &skeinv1.AwaitUndoResponse{Progress: &skeinv1.AwaitResponse{
			Done: true, ExitCode: backend.ExitFailed, Error: "the result of the undo is no longer known", Hint: h.Command("history"),
		}}, nil
	}

	out := &skeinv1.AwaitUndoResponse{SetAside: u.SetAside, Warning: u.Warning}
	if u.SetAside != "" {
		out.SetAsideUntil = u.SetAsideUntil.Unix()
	}
	switch {
	case u == h.Undo:
		out.Progress = &skeinv1.AwaitResponse{Summary: u.Step()}
	case u.Problem != "":
		out.Progress = &skeinv1.AwaitResponse{Done: true, ExitCode: backend.ExitFailed, Error: "the undo failed: " + u.Problem}
	default:
		out.Progress = &skeinv1.AwaitResponse{Done: true}
		out.Workloads = r.workloadsOf(h)
	}
	return out, nil
}

// workloadsOf returns the long-running workloads of a History's owner, for use with Await.
func (r *handler) workloadsOf(h *release.History) (workloads []*skeinv1.Applied) {
	add := func(key state.Key) {
		workloads = append(workloads, &skeinv1.Applied{Object: backend.RefOf(key), Awaitable: true})
	}
	if !h.IsProject() {
		add(state.Key{Kind: object.KindDeployment, Namespace: h.Namespace, Name: release.DeploymentOf(h.Name)})
		return workloads
	}

	for _, kind := range object.Kinds() {
		if kind.Pods.RollOut != object.Yes {
			continue
		}
		for _, row := range r.Cfg.Consensus.Store().List(kind.Name, h.Namespace, object.LabelIndex(release.LabelProject, h.Namespace)) {
			add(row.Key)
		}
	}
	return workloads
}
