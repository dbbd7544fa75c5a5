package directories

import (
	"context"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// PlanRevert returns the effects of a revert to the snapshot, and changes nothing.
func (t *Target) PlanRevert(ctx context.Context, discard bool) (*skeinv1.VolumeRevertPlan, error) {
	controller, err := t.server.Controller()
	if err != nil {
		return nil, err
	}
	usage, err := t.usage()
	if err != nil {
		return nil, err
	}
	snapshot, names, err := t.chooseRevert(usage)
	if err != nil {
		return nil, err
	}

	plan := &skeinv1.VolumeRevertPlan{SnapshotId: snapshot.ID, At: snapshot.At.Unix(), Discards: discard, LeftOut: t.mirrored(usage.beside(names))}
	plan.Directories, err = controller.PlanRevert(ctx, t.namespace, snapshot.ID, names)
	if err != nil {
		return nil, err
	}

	for _, d := range plan.GetDirectories() {
		if d.GetProblem() == "" {
			continue
		}
		if d.GetName() == t.Name {
			return nil, refuse(t.copyHint(snapshot), "%s cannot return to snapshot %s, because %s", t.label(t.Name), snapshot.Name, d.GetProblem())
		}
		names = slices.DeleteFunc(names, func(name string) bool { return name == d.GetName() })
	}
	for _, pod := range usage.pods(names) {
		plan.Pods = append(plan.Pods, pod.Name)
	}
	return plan, nil
}

func (t *Target) copyHint(snapshot *directory.Snapshot) string {
	if problemOf(snapshot, t.Name) != "" {
		return t.listHint()
	}
	return `to read its files, run "` + inplace.CopyCommand(t.namespace, t.Name, snapshot.Name) + `"`
}

// chooseRevert returns the snapshot, and the directories that should return to it together.
func (t *Target) chooseRevert(u *usage) (_ *directory.Snapshot, names []string, _ error) {
	snapshot, err := t.snapshot()
	if err != nil {
		return nil, nil, err
	}
	if err := t.checkIdle(); err != nil {
		return nil, nil, err
	}
	if r := t.state.Revert; r != nil && !directories.IsStuck(r) {
		return nil, nil, refuse(`wait for it to finish; "skein status" shows its progress`, "a revert of directories in namespace %s is in progress", t.namespace)
	}
	isConverted := t.formerPath != "" // the controller explains that
	if !isConverted && !t.mayWrite(u, t.Name) {
		return nil, nil, refuse(t.copyHint(snapshot), "%s cannot return to a snapshot, because namespace %s no longer writes to it", t.label(t.Name), t.namespace)
	}

	names = u.group(t.Name)
	if !u.writes(t.Name) { // no workload shows what belongs together
		for _, m := range snapshot.Saved() {
			if !u.writes(m.Name) && t.mayWrite(u, m.Name) {
				names = append(names, m.Name)
			}
		}
	}
	if r := t.state.Revert; r != nil { // they are partly reverted
		names = append(names, r.Directories...)
	}
	return snapshot, sorted(names), nil
}

// Revert returns the confirmed directories to the snapshot, and reports progress until their Pods are ready.
func (t *Target) Revert(ctx context.Context, req *skeinv1.RevertVolumeRequest, send func(*skeinv1.RevertVolumeResponse) error) error {
	f := &revertFollower{Target: t, request: t.requestID(req.GetRequestId()), names: req.GetDirectories()}
	isOwn := func(r *directory.Revert) bool { return r != nil && r.Request == f.request }
	if req.GetStarted() == nil && !isOwn(t.state.Revert) && !isOwn(t.state.LastRevert) {
		if err := t.startRevert(ctx, req, f.request); err != nil {
			return err
		}
	}

	started := &skeinv1.VolumeRevertPlan{SnapshotId: req.GetSnapshotId(), Discards: req.GetDiscard()}
	return f.follow(ctx, timeoutOf(req.GetTimeoutMs()), func(progress *skeinv1.AwaitResponse) error {
		return send(&skeinv1.RevertVolumeResponse{Progress: progress, Started: started, Reverted: f.reverted, SetAside: f.setAside})
	})
}

func (t *Target) startRevert(ctx context.Context, req *skeinv1.RevertVolumeRequest, request string) error {
	controller, err := t.server.Controller()
	if err != nil {
		return err
	}
	usage, err := t.usage()
	if err != nil {
		return err
	}
	snapshot, names, err := t.chooseRevert(usage)
	if err != nil {
		return err
	}

	confirmed := sorted(slices.Clone(req.GetDirectories()))
	isForeign := func(name string) bool { return !slices.Contains(names, name) }
	switch {
	case len(confirmed) == 0:
		return refuse("upgrade the CLI", "a revert of directories needs a client that shows which files it changes; nothing was changed")
	case req.GetSnapshotId() != snapshot.ID, !slices.Contains(confirmed, t.Name), slices.ContainsFunc(confirmed, isForeign):
		return refuse("run the command again", "the snapshot or the mounts have changed since the plan was shown; nothing was changed")
	}
	return controller.RequestRevert(ctx, t.namespace, directory.Revert{Request: request, Snapshot: snapshot.ID, Directories: confirmed, Discard: req.GetDiscard()})
}

// A revertFollower describes the progress of one revert. It keeps the result while the Pods start, because
// another revert may replace the record of it.
type revertFollower struct {
	*Target
	request string
	names   []string

	reverted bool
	setAside *skeinv1.VolumeSnapshotInfo
}

func (f *revertFollower) follow(ctx context.Context, timeout time.Duration, send func(*skeinv1.AwaitResponse) error) error {
	raft := f.server.Cfg.Consensus
	watch := raft.Store().Changed(
		state.Selector{Kind: directory.Kind, Namespace: f.namespace},
		state.Selector{Kind: object.KindPod, Namespace: f.namespace},
		state.Selector{Kind: object.KindDeployment, Namespace: f.namespace},
	)
	defer watch.Close()
	timer := time.NewTimer(timeout)
	defer timer.Stop()

	summary := ""
	for {
		leaderChanged := raft.LeaderChanged()
		if !raft.IsLeader() {
			return backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, `the revert continues; check it with "skein status"`, "this node is no longer the leader")
		}
		progress, err := f.progress()
		if err != nil {
			return err
		}
		if progress.GetSummary() != summary || progress.GetDone() {
			summary = progress.GetSummary()
			if err := send(progress); err != nil || progress.GetDone() {
				return err
			}
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-watch.C():
		case <-leaderChanged:
		case <-timer.C:
			hint := `the revert continues; check it with "skein status"`
			if f.reverted {
				hint = `run "skein status" to see why the Pods are not ready`
			}
			return send(&skeinv1.AwaitResponse{
				Done: true, ExitCode: backend.ExitPending, Summary: summary, Error: "timed out after " + timeout.String() + ": " + summary, Hint: hint,
			})
		}
	}
}

func (f *revertFollower) progress() (*skeinv1.AwaitResponse, error) {
	s, err := object.DirectoriesOf(f.server.Cfg.Consensus.Store(), f.namespace)
	if err != nil {
		return nil, err
	}

	failed := &skeinv1.AwaitResponse{Done: true, ExitCode: backend.ExitFailed}
	switch last := s.LastRevert; {
	case f.reverted:
	case s.Revert != nil && s.Revert.Request == f.request:
		return &skeinv1.AwaitResponse{Summary: backend.DirectoryRevertStep(s.Revert)}, nil
	case last == nil || last.Request != f.request:
		failed.Error = "the result of the revert is unknown, because another one has followed"
		failed.Hint = fmt.Sprintf(`for details, run "skein events -n %s"`, f.namespace)
		return failed, nil
	case last.Problem != "":
		failed.Error = "the revert failed: " + last.Problem
		return failed, nil
	default:
		f.reverted = true
		if snapshot := s.Snapshot(last.SetAside()); snapshot != nil {
			f.setAside = f.server.Describe(snapshot, snapshot.Named(f.Name))
		}
	}

	usage, err := f.usage()
	if err != nil {
		return nil, err
	}
	pods := usage.pods(f.names)
	if len(pods) < usage.replicas(f.names) { // a stopped Pod may not have its replacement yet
		return &skeinv1.AwaitResponse{Summary: "the data is reverted; waiting for the Pods"}, nil
	}
	for _, pod := range pods {
		if !core.PodReady(pod) || pod.DeletionTimestamp != nil {
			return &skeinv1.AwaitResponse{Summary: "the data is reverted; waiting for pod " + pod.Name}, nil
		}
	}
	return &skeinv1.AwaitResponse{Done: true}, nil
}
