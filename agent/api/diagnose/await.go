package diagnose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// DefaultAwaitTimeout is the timeout of an Await request that sets none.
const DefaultAwaitTimeout = 2 * time.Minute

// Await reports an object's progress until it reaches the desired state. It re-evaluates the object
// on every relevant change, and on a timer only for checks that depend on time, such as whether a
// new container keeps running.
func (dg *Diagnoser) Await(ctx context.Context, req *skeinv1.AwaitRequest, send func(*skeinv1.AwaitResponse) error) error {
	ref, kind, err := dg.Resolve(req.GetObject())
	if err != nil {
		return err
	}
	timeout := time.Duration(req.GetTimeoutMs()) * time.Millisecond
	if timeout <= 0 {
		timeout = DefaultAwaitTimeout
	}
	store := dg.Cfg.Consensus.Store()
	watch := store.Changed(watched(kind, ref)...)
	defer watch.Close()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	reporter := &Reporter{Send: send, Seen: map[string]bool{}}
	pulls := dg.watchPulls(ctx)
	defer pulls.Close()
	settle := &settling{}
	stall := &stallDetector{}
	for first := true; ; first = false {
		start := time.Now()
		progress, err := dg.ProgressOf(kind, ref, req)
		took := time.Since(start)
		if err != nil {
			return err
		}
		settle.delay(&progress)
		stall.check(&progress)
		if first {
			reporter.skip(progress.initial)
		}
		if err := pulls.Last(progress.Done, send); err != nil {
			return err
		}
		dg.showOutput(ctx, reporter, &progress)
		if err := reporter.Report(progress); err != nil {
			return err
		}
		if progress.Done {
			return nil
		}
		backend.Pace(ctx, took)
		if err := pulls.Until(ctx, watch.C(), timer.C, slices.Concat(progress.unready, progress.pulling), progress.recheck, send); err != nil {
			if errors.Is(err, backend.ErrTimedOut) {
				outcome := dg.timedOut(ctx, progress, ref, timeout, reporter.outputPod)
				if row, ok := store.Get(state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()}); ok {
					if reason := dg.controllerFailure(row.UID); reason != "" {
						outcome.Error += "; " + reason
					}
				}
				return reporter.Send(outcome)
			}
			return err
		}
		if !dg.Cfg.Consensus.IsLeader() {
			return backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, `the operation continues; check it with "skein get `+ref.GetKind()+" "+ref.GetName()+"\"",
				"this node is no longer the leader")
		}
	}
}

func podsNamespace(kind object.Kind, ref *skeinv1.ObjectRef) string {
	if kind.Deletion == object.DeleteContents {
		return ref.GetName()
	}
	return ref.GetNamespace()
}

// Progress describes how close an object is to its desired state.
type Progress struct {
	Summary    string
	Lines      []string // events, each reported once
	initial    []string // lines to omit if they already apply when the wait starts
	Done       bool
	ExitCode   int32
	Error      string
	Hint       string
	unready    []*corev1.Pod // the Pods that block progress, worst first
	pulling    []*corev1.Pod // Pods that are not replaced until their node has pulled an image
	unprobed   *corev1.Pod   // the awaited Pod, if it is ready only because it has no probe
	notDeleted bool          // the caller waits for a deletion that was never requested
	recheck    time.Duration // if positive, re-evaluate after this long

	Missing     string // describes a missing ConfigMap or Secret, if any
	missingHint string
	stopping    int  // number of terminating Pods, if nothing else is pending
	mayEndEarly bool // the wait may end before the terminating Pods have exited
}

// addPod adds a Pod's state to s.
func (s *Progress) addPod(p *corev1.Pod) {
	s.Lines = append(s.Lines, podNotes(p)...)
	if pull := core.NextPullOf(p); pull != nil && !pull.Done {
		s.pulling = append(s.pulling, p)
	}
	if core.PodReady(p) {
		s.initial = append(s.initial, podNotes(p)...)
	} else {
		s.unready = append(s.unready, p)
	}
}

// Reporter sends each line once, and the summary whenever it changes.
type Reporter struct {
	Send      func(*skeinv1.AwaitResponse) error
	Seen      map[string]bool
	summary   string
	outputPod string // the Pod whose output was shown; other Pods usually fail in the same way
}

// skip marks lines as already sent.
func (t *Reporter) skip(lines []string) {
	for _, line := range lines {
		t.Seen[line] = true
	}
}

// Report sends the lines of s that are new, and its summary if that has changed.
func (t *Reporter) Report(s Progress) error {
	if len(s.unready) > 0 && (t.outputPod == "" || t.outputPod == s.unready[0].Name) {
		if last := lastOutputs(s.unready[0]); len(last) > 0 {
			t.outputPod = s.unready[0].Name
			s.Lines = append(s.Lines, last...)
		}
	}
	for _, line := range s.Lines {
		title, body, _ := strings.Cut(line, "\n") // the body may differ on each exit
		if t.Seen[title] || body != "" && t.Seen[body] {
			continue // already sent, possibly for another Pod
		}
		t.Seen[title] = true
		t.Seen[body] = true
		if err := t.Send(&skeinv1.AwaitResponse{Line: line}); err != nil {
			return err
		}
	}
	if s.Done {
		return t.Send(&skeinv1.AwaitResponse{Summary: s.Summary, Done: true, ExitCode: s.ExitCode, Error: s.Error, Hint: s.Hint})
	}
	if s.Summary == t.summary {
		return nil
	}
	t.summary = s.Summary
	return t.Send(&skeinv1.AwaitResponse{Summary: s.Summary})
}

// ProgressOf returns the current progress of an object.
func (dg *Diagnoser) ProgressOf(kind object.Kind, ref *skeinv1.ObjectRef, req *skeinv1.AwaitRequest) (Progress, error) {
	progress := dg.progressOf
	if req.GetRestarted() {
		progress = dg.restartProgress
	}

	s, err := progress(kind, ref, req)
	for _, p := range s.unready {
		dg.noteRestoredClaim(&s, p)
	}
	return s, err
}

// noteRestoredClaim replaces the scheduler's refusal of a Pod while the files of one of its claims
// are copied into a mirrored volume, which is a normal step of a first apply.
func (dg *Diagnoser) noteRestoredClaim(s *Progress, p *corev1.Pod) {
	if core.ProblemOf(p).Severity != core.Unschedulable {
		return
	}

	refusal := podNotes(p)
	for _, claim := range core.Claims(p) {
		v := dg.SharedVolumeOf(p.Namespace, claim)
		if v == nil {
			continue
		}
		if recorded := dg.VolumeState(v); recorded.AwaitsMirror && recorded.Move.Converts() && recorded.Move.Problem == "" {
			s.Lines = slices.DeleteFunc(s.Lines, func(line string) bool { return slices.Contains(refusal, line) })
			s.Lines = append(s.Lines, "pod/"+p.Name+" starts when the files of claim "+claim+" are in its mirrored volume")
		}
	}
}

func (dg *Diagnoser) progressOf(kind object.Kind, ref *skeinv1.ObjectRef, req *skeinv1.AwaitRequest) (Progress, error) {
	row, ok := dg.Cfg.Consensus.Store().Get(state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()})
	if req.GetGone() {
		ok = ok && (req.GetUid() == "" || row.UID == req.GetUid())
		if ok {
			obj, err := object.SharedAny(row)
			if err != nil {
				return Progress{}, err
			}
			if obj.GetDeletionTimestamp() == nil {
				return Progress{Summary: "not deleted", notDeleted: true}, nil
			}
		}
		return dg.deletionProgress(kind, ref, ok)
	}
	if !ok {
		return Progress{}, backend.NoSuchObject(ref)
	}
	switch kind.Name {
	case object.KindDeployment:
		d, err := object.Shared[appsv1.Deployment](row)
		if err != nil {
			return Progress{}, err
		}
		s, err := dg.deploymentProgress(d, req)
		if err != nil {
			return s, err
		}
		err = dg.failIfHeld(&s, d)
		return s, err
	case object.KindService:
		svc, err := object.Shared[corev1.Service](row)
		if err != nil {
			return Progress{}, err
		}
		return dg.serviceProgress(svc)
	case object.KindPersistentVolumeClaim:
		claim, err := object.Shared[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return Progress{}, err
		}
		return dg.claimProgress(claim)
	}
	return dg.progressByKind(&kind, row, req.GetScaled())
}

// progressByKind returns the progress that an object's kind reports, with the reasons that the
// object's Pods are not ready. If scaled is set, a failed rollout does not end the wait.
func (dg *Diagnoser) progressByKind(kind *object.Kind, row *state.Row, scaled bool) (Progress, error) {
	if kind.Progress == nil {
		return Progress{Done: true}, nil
	}
	obj, err := object.SharedAny(row)
	if err != nil {
		return Progress{}, err
	}
	if pod, ok := obj.(*corev1.Pod); ok {
		s := podProgress(pod)
		s.Missing = dg.missingFor(pod)
		dg.failIfPortClosed(&s, []*corev1.Pod{pod})
		return s, nil
	}
	pods, err := dg.PodsOwnedBy(row.Key.Namespace, row.UID)
	if err != nil {
		return Progress{}, err
	}
	status := kind.Progress(obj, pods)
	s := Progress{Summary: status.Summary, Done: status.Done}
	for _, p := range pods {
		switch {
		case core.PodFinished(p):
		case p.DeletionTimestamp != nil:
			s.unready = append(s.unready, p)
			s.Lines = append(s.Lines, dg.heldByNodes([]*corev1.Pod{p})...)
		default:
			s.addPod(p)
		}
	}
	slices.SortStableFunc(s.unready, core.WorstFirst)
	if len(s.unready) > 0 {
		s.Missing = dg.missingFor(s.unready[0])
	}
	switch {
	case status.Failure != "" && scaled:
		s.Lines = append(s.Lines, status.Failure)
	case status.Failure != "":
		name := kind.Singular + "/" + row.Key.Name
		s.Done = true
		s.ExitCode = backend.ExitFailed
		s.Error = name + " failed: " + status.Failure
		switch {
		case status.RolledBack:
			s.ExitCode = exitRolledBack
		case status.Kept: // as for a Deployment, its Pods may still recover
			s.ExitCode = backend.ExitPending
		}
		s.Hint = `for details, run "skein describe ` + name + backend.NamespaceFlag(row.Key.Namespace) + "\""
		dg.warnAboutData(&s, obj)
	case !scaled:
		dg.failIfPortClosed(&s, pods)
		s.warnIfNotListening(pods)
		s.warnAboutHostPaths(pods, dg.Cfg.Now())
	}
	return s, nil
}

func (dg *Diagnoser) deletionProgress(kind object.Kind, ref *skeinv1.ObjectRef, exists bool) (Progress, error) {
	var remaining []*corev1.Pod
	switch kind.Deletion {
	case object.DeleteOwned:
		pods, err := dg.Pods(ref.GetNamespace(), "", nil)
		if err != nil {
			return Progress{}, err
		}
		for _, p := range pods {
			if workload, name := object.WorkloadOf(p); p.DeletionTimestamp != nil && !core.PodStopped(p) && workload == kind.Name && name == ref.GetName() {
				remaining = append(remaining, p)
			}
		}
	case object.DeleteContents:
		pods, err := dg.Pods(ref.GetName(), "", nil)
		if err != nil {
			return Progress{}, err
		}
		remaining = pods
	}
	if !exists && len(remaining) == 0 {
		return Progress{Done: true, Summary: "gone"}, nil
	}
	out := Progress{Summary: "stopping", unready: remaining}
	if len(remaining) > 0 {
		out.Summary = backend.Plural(len(remaining), "Pod") + " still stopping"
	} else if pod := dg.podNamed(kind, ref); pod != nil {
		remaining = []*corev1.Pod{pod}
	}
	remaining = slices.DeleteFunc(slices.Clone(remaining), core.PodStopped)
	out.Lines = append(dg.heldByNodes(remaining), dg.holdLines(state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()})...)
	return out, nil
}

// podNamed returns the referenced Pod, or nil if the reference is not to an existing Pod.
func (dg *Diagnoser) podNamed(kind object.Kind, ref *skeinv1.ObjectRef) *corev1.Pod {
	row, ok := dg.Cfg.Consensus.Store().Get(state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()})
	if kind.Name != object.KindPod || !ok {
		return nil
	}
	pod, err := object.Shared[corev1.Pod](row)
	if err != nil {
		return nil // "skein get" reports the decoding error
	}
	return pod
}

// heldByNodes describes the Pods that cannot terminate because of their nodes.
func (dg *Diagnoser) heldByNodes(pods []*corev1.Pod) (lines []string) {
	for _, p := range pods {
		if reason := dg.heldByNode(p); reason != "" {
			lines = append(lines, "pod/"+p.Name+" is still terminating: "+reason)
		}
	}
	return lines
}

// podNotes returns the progress lines for a Pod.
func podNotes(p *corev1.Pod) []string {
	name := "pod/" + p.Name
	if core.PodReady(p) {
		if !podspec.Probed(&p.Spec) { // ready as soon as it starts, but may exit right away
			return []string{name + " is running on " + p.Spec.NodeName}
		}
		return []string{name + " is ready on " + p.Spec.NodeName}
	}
	problem := core.ProblemOf(p)
	switch problem.Severity {
	case core.NoProblem, core.Stopping, core.Starting:
		return nil
	case core.NotReady:
		if problem.Reason == core.ReasonUnready {
			problem.Message = probeFailure(p)
			if problem.Message == "" {
				return nil // no probe has failed yet
			}
		}
	case core.Unschedulable:
		return []string{name + " cannot be scheduled: " + problem.Message}
	case core.Blocked, core.Fatal:
		return []string{name + " is waiting: " + problem.Reason + ": " + problem.Message}
	}
	return []string{name + ": " + problem.Message}
}

// timedOut returns the response for an Await that reached its deadline. The response names the Pod
// that best explains the delay, and includes that Pod's last output unless it was already shown.
//
// The CLI searches the error for "; the change was accepted", so that text must not change.
func (dg *Diagnoser) timedOut(ctx context.Context, s Progress, ref *skeinv1.ObjectRef, timeout time.Duration, outputPod string) *skeinv1.AwaitResponse {
	out := &skeinv1.AwaitResponse{
		Done: true, ExitCode: backend.ExitPending, Summary: s.Summary,
		Error: fmt.Sprintf("%s/%s is not ready after %s (%s); the change was accepted and may still complete", ref.GetKind(), ref.GetName(), FormatDuration(timeout), cmp.Or(s.Summary, "not started")),
		Hint:  `for details, run "skein describe ` + ref.GetKind() + "/" + ref.GetName() + backend.NamespaceFlag(ref.GetNamespace()) + "\"",
	}
	if s.notDeleted {
		name := ref.GetKind() + "/" + ref.GetName()
		out.Error = fmt.Sprintf("%s still exists after %s and is not being deleted", name, FormatDuration(timeout))
		out.Hint = "delete it with \"skein delete " + name + backend.NamespaceFlag(ref.GetNamespace()) + "\""
	}
	if len(s.unready) == 0 {
		return out
	}
	worst := s.unready[0]
	if ref.GetKind() == "pod" && ref.GetName() == worst.Name {
		out.Error += ": " + core.WhyNotReady(worst)
	} else {
		out.Error += fmt.Sprintf("; pod/%s: %s", worst.Name, core.WhyNotReady(worst))
	}
	if worst.Spec.NodeName != "" && (worst.Name != outputPod || probeFailure(worst) != "") {
		if lines := dg.containers.Tail(ctx, worst, 10); len(lines) > 0 {
			out.Line = "last output of pod " + worst.Name + ":\n  " + strings.Join(lines, "\n  ")
		}
	}
	out.Hint = `for details, run "skein describe pod/` + worst.Name + backend.NamespaceFlag(ref.GetNamespace()) + "\""
	return out
}

// FormatDuration formats a duration without trailing zero units, as in "2m" or "4.9s".
func FormatDuration(d time.Duration) string {
	text := d.Round(100 * time.Millisecond).String()
	if cut, ok := strings.CutSuffix(text, "m0s"); ok {
		text = cut + "m"
	}
	if cut, ok := strings.CutSuffix(text, "h0m"); ok {
		text = cut + "h"
	}
	return text
}
