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

// DefaultAwaitTimeout bounds an Await that names no time.
const DefaultAwaitTimeout = 2 * time.Minute

// Await follows an object until it is as wanted and says on the way what
// changes. It looks again at every change of what it watches; by the clock only to see
// whether a container lasts that has just begun.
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
	told := &Reporter{Send: send, Seen: map[string]bool{}}
	pulls := dg.watchPulls(ctx)
	defer pulls.Close()
	lasts, still := &settling{}, &standstill{}
	for first := true; ; first = false {
		began := time.Now()
		look, err := dg.ProgressOf(kind, ref, req)
		took := time.Since(began)
		if err != nil {
			return err
		}
		lasts.delay(&look)
		still.judge(&look)
		if first {
			told.skip(look.initial)
		}
		if err := pulls.Last(look.Done, send); err != nil {
			return err
		}
		dg.showOutput(ctx, told, &look)
		if err := told.Report(look); err != nil {
			return err
		}
		if look.Done {
			return nil
		}
		backend.Rest(ctx, took)
		if err := pulls.Until(ctx, watch.C(), timer.C, look.unready, look.recheck, send); err != nil {
			if errors.Is(err, backend.ErrTimedOut) {
				outcome := dg.timedOut(ctx, look, ref, timeout, told.shown)
				if row, ok := store.Get(state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()}); ok {
					if why := dg.controllerFailure(row.UID); why != "" {
						outcome.Error += "; " + why
					}
				}
				return told.Send(outcome)
			}
			return err
		}
		if !dg.Cfg.Consensus.IsLeader() {
			return backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, "what was asked for goes on; see it with \"skein get "+ref.GetKind()+" "+ref.GetName()+"\"",
				"this node leads no more")
		}
	}
}

func podsNamespace(kind object.Kind, ref *skeinv1.ObjectRef) string {
	if kind.Deletion == object.DeleteContents {
		return ref.GetName()
	}
	return ref.GetNamespace()
}

// A Progress is what an object looks like on the way to what is wanted.
type Progress struct {
	Summary  string
	Lines    []string // facts, each told once
	initial  []string // those of them that are no news when they are there from the start
	Done     bool
	ExitCode int32
	Error    string
	Hint     string
	unready  []*corev1.Pod // the Pods that hold it up, worst first
	unprobed *corev1.Pod   // the one awaited, if it is ready as nobody asks it
	kept     bool          // it is to be gone, and nobody has deleted it
	recheck  time.Duration // look again then, though nothing has changed; 0: no need

	Lacks     string // the ConfigMap or Secret without which it does not go on, "" if it has all
	lacksHint string
	stopping  int  // Pods whose end is all that it waits for
	enough    bool // it is as wanted without that
}

// addPod adds what there is to tell of a Pod.
func (s *Progress) addPod(p *corev1.Pod) {
	s.Lines = append(s.Lines, podNotes(p)...)
	if core.PodReady(p) {
		s.initial = append(s.initial, podNotes(p)...)
	} else {
		s.unready = append(s.unready, p)
	}
}

// Reporter says each line once and the summary when it changes.
type Reporter struct {
	Send    func(*skeinv1.AwaitResponse) error
	Seen    map[string]bool
	summary string
	shown   string // the Pod whose output was shown: others that fail do so alike
}

// skip keeps lines from being told.
func (t *Reporter) skip(lines []string) {
	for _, line := range lines {
		t.Seen[line] = true
	}
}

// Report sends the lines of s that are new, and its summary if that has changed.
func (t *Reporter) Report(s Progress) error {
	if len(s.unready) > 0 && (t.shown == "" || t.shown == s.unready[0].Name) {
		if last := lastOutputs(s.unready[0]); len(last) > 0 {
			t.shown = s.unready[0].Name
			s.Lines = append(s.Lines, last...)
		}
	}
	for _, line := range s.Lines {
		title, below, _ := strings.Cut(line, "\n") // what is below it may differ at each end
		if t.Seen[title] || below != "" && t.Seen[below] {
			continue // or another Pod said the same
		}
		t.Seen[title], t.Seen[below] = true, true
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

// ProgressOf sees how far an object is.
func (dg *Diagnoser) ProgressOf(kind object.Kind, ref *skeinv1.ObjectRef, req *skeinv1.AwaitRequest) (Progress, error) {
	row, ok := dg.Cfg.Consensus.Store().Get(state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()})
	if req.GetGone() {
		if ok = ok && (req.GetUid() == "" || row.UID == req.GetUid()); ok {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return Progress{}, err
			}
			if obj.GetDeletionTimestamp() == nil {
				return Progress{Summary: "not deleted", kept: true}, nil
			}
		}
		return dg.deletionProgress(kind, ref, ok)
	}
	if !ok {
		return Progress{}, backend.NoSuchObject(ref)
	}
	switch kind.Name {
	case object.KindDeployment:
		d, err := object.Decode[appsv1.Deployment](row)
		if err != nil {
			return Progress{}, err
		}
		return dg.deploymentProgress(d, req)
	case object.KindService:
		svc, err := object.Decode[corev1.Service](row)
		if err != nil {
			return Progress{}, err
		}
		return dg.serviceProgress(svc)
	}
	return dg.progressByKind(&kind, row, req.GetScaled())
}

// progressByKind tells what the kind of an object says of it, and what its Pods wait for. Who has only
// scaled it waits for no version.
func (dg *Diagnoser) progressByKind(kind *object.Kind, row *state.Row, scaled bool) (Progress, error) {
	if kind.Progress == nil {
		return Progress{Done: true}, nil
	}
	obj, err := object.DecodeAny(row)
	if err != nil {
		return Progress{}, err
	}
	if pod, ok := obj.(*corev1.Pod); ok {
		s := podProgress(pod)
		s.Lacks = dg.missingFor(pod)
		return s, nil
	}
	pods, err := dg.PodsOwnedBy(row.Key.Namespace, row.UID)
	if err != nil {
		return Progress{}, err
	}
	said := kind.Progress(obj, pods)
	s := Progress{Summary: said.Summary, Done: said.Done}
	for _, p := range pods {
		switch {
		case core.PodFinished(p):
		case p.DeletionTimestamp != nil:
			s.unready = append(s.unready, p)
			s.Lines = append(s.Lines, dg.heldByLostNodes([]*corev1.Pod{p})...)
		default:
			s.addPod(p)
		}
	}
	slices.SortStableFunc(s.unready, core.WorstFirst)
	if len(s.unready) > 0 {
		s.Lacks = dg.missingFor(s.unready[0])
	}
	switch {
	case said.Failure != "" && scaled:
		s.Lines = append(s.Lines, said.Failure)
	case said.Failure != "":
		name := kind.Singular + "/" + row.Key.Name
		s.Done, s.ExitCode, s.Error = true, backend.ExitFailed, name+" has failed: "+said.Failure
		if said.RolledBack {
			s.ExitCode = exitRolledBack
		}
		s.Hint = "see more with \"skein describe " + name + backend.InOther(row.Key.Namespace) + "\""
	}
	return s, nil
}

func (dg *Diagnoser) deletionProgress(kind object.Kind, ref *skeinv1.ObjectRef, there bool) (Progress, error) {
	var left []*corev1.Pod
	switch kind.Deletion {
	case object.DeleteOwned:
		pods, err := dg.Pods(ref.GetNamespace(), "", nil)
		if err != nil {
			return Progress{}, err
		}
		for _, p := range pods {
			if workload, name := object.WorkloadOf(p); p.DeletionTimestamp != nil && workload == kind.Name && name == ref.GetName() {
				left = append(left, p)
			}
		}
	case object.DeleteContents:
		pods, err := dg.Pods(ref.GetName(), "", nil)
		if err != nil {
			return Progress{}, err
		}
		left = pods
	}
	if !there && len(left) == 0 {
		return Progress{Done: true, Summary: "gone"}, nil
	}
	out := Progress{Summary: "stopping", unready: left}
	if len(left) > 0 {
		out.Summary = backend.Plural(len(left), "Pod") + " still stopping"
	} else if pod := dg.podNamed(kind, ref); pod != nil {
		left = []*corev1.Pod{pod}
	}
	out.Lines = dg.heldByLostNodes(left)
	return out, nil
}

// podNamed returns the Pod that a reference is to, nil if it is to anything else.
func (dg *Diagnoser) podNamed(kind object.Kind, ref *skeinv1.ObjectRef) *corev1.Pod {
	row, there := dg.Cfg.Consensus.Store().Get(state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()})
	if kind.Name != object.KindPod || !there {
		return nil
	}
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return nil // who looks at it is told
	}
	return pod
}

// heldByLostNodes tells of the Pods among some that cannot end, as their nodes are lost.
func (dg *Diagnoser) heldByLostNodes(pods []*corev1.Pod) (lines []string) {
	for _, p := range pods {
		if why := dg.heldByLostNode(p); why != "" {
			lines = append(lines, "pod/"+p.Name+" is still there: "+why)
		}
	}
	return lines
}

// podNotes are what a person wants to hear of a Pod while waiting.
func podNotes(p *corev1.Pod) []string {
	name := "pod/" + p.Name
	if core.PodReady(p) {
		if !podspec.Probed(&p.Spec) { // it is ready as soon as its process was started, and may end at once
			return []string{name + " runs on " + p.Spec.NodeName}
		}
		return []string{name + " is ready on " + p.Spec.NodeName}
	}
	problem := core.ProblemOf(p)
	switch problem.Severity {
	case core.NoProblem, core.Stopping, core.Starting:
		return nil
	case core.NotReady:
		if problem.Reason == core.ReasonUnready {
			if problem.Message = probeFailure(p); problem.Message == "" {
				return nil // no probe has failed yet
			}
		}
	case core.Unschedulable:
		return []string{name + " is not placed: " + problem.Message}
	case core.Blocked, core.Fatal:
		return []string{name + " waits: " + problem.Reason + ": " + problem.Message}
	}
	return []string{name + ": " + problem.Message}
}

// timedOut ends an Await at its deadline, with the one Pod that explains it best, and its
// last output unless that is the Pod of which it was shown.
func (dg *Diagnoser) timedOut(ctx context.Context, s Progress, ref *skeinv1.ObjectRef, timeout time.Duration, shown string) *skeinv1.AwaitResponse {
	out := &skeinv1.AwaitResponse{
		Done: true, ExitCode: backend.ExitPending, Summary: s.Summary,
		Error: fmt.Sprintf("%s/%s is not as wanted after %s (%s); it stays accepted", ref.GetKind(), ref.GetName(), FormatDuration(timeout), cmp.Or(s.Summary, "not begun")),
		Hint:  "see why with \"skein describe " + ref.GetKind() + "/" + ref.GetName() + backend.InOther(ref.GetNamespace()) + "\"",
	}
	if s.kept {
		name := ref.GetKind() + "/" + ref.GetName()
		out.Error = fmt.Sprintf("%s is still there after %s: nobody has deleted it", name, FormatDuration(timeout))
		out.Hint = "delete it with \"skein delete " + name + backend.InOther(ref.GetNamespace()) + "\""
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
	if worst.Spec.NodeName != "" && (worst.Name != shown || probeFailure(worst) != "") {
		if lines := dg.containers.Tail(ctx, worst, 10); len(lines) > 0 {
			out.Line = "last output of pod " + worst.Name + ":\n  " + strings.Join(lines, "\n  ")
		}
	}
	out.Hint = "see more with \"skein describe pod/" + worst.Name + backend.InOther(ref.GetNamespace()) + "\""
	return out
}

// FormatDuration writes a time to wait without zeros that say nothing: 2m, 4.9s.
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
