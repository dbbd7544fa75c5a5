package diagnose

import (
	"context"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// dataWarning returns the warning for a workload that was rolled back without its data, or nil.
// A read error becomes a warning, because the absence of one implies that the data is unchanged.
func (dg *Diagnoser) dataWarning(obj object.Object) *object.DataWarning {
	warning, err := dg.readDataWarning(obj)
	if err != nil {
		return &object.DataWarning{Text: "the data was not rolled back; cannot check whether the failed version may have changed it: " + err.Error()}
	}
	return history.WithoutRefusedUndo(dg.Cfg.Consensus.Store(), obj.GetNamespace(), warning)
}

func (dg *Diagnoser) readDataWarning(obj object.Object) (*object.DataWarning, error) {
	d, ok := obj.(*appsv1.Deployment)
	if !ok {
		return object.WorkloadWarning(dg.Cfg.Consensus.Store(), obj)
	}

	failing := apps.Progress(d).Status == corev1.ConditionFalse
	if d.Annotations[object.AnnotationRollbackTarget] == "" && !failing {
		return nil, nil
	}
	rollout, err := dg.rollouts.RolloutOf(d)
	if err != nil {
		return nil, err
	}
	return object.RollbackWarning(dg.Cfg.Consensus.Store(), rollout)
}

// warnAboutData adds the warning about a rollback's data to the progress of a rollout.
func (dg *Diagnoser) warnAboutData(s *Progress, obj object.Object) {
	switch warning := dg.dataWarning(obj); {
	case warning == nil:
	case s.Done:
		s.Error += "; " + warning.Text
		s.Hint = warning.Advice() + "; " + s.Hint
	default:
		s.Lines = append(s.Lines, warning.Text+"; "+warning.Advice())
	}
}

// addDataWarning reports the data of a rollback as a problem of its own, so that it is sent even if
// the workload's failure has been sent before.
func (dg *Diagnoser) addDataWarning(o *Overview, obj object.Object) {
	warning := dg.dataWarning(obj)
	if warning == nil {
		return
	}
	text := fmt.Sprintf("%s %s/%s: %s; %s", object.KindOf(obj).Singular, obj.GetNamespace(), obj.GetName(), warning.Text, warning.Advice())
	p := objectProblem(object.KeyOf(obj), "data", text)
	p.Final = true
	if warning.Command != "" {
		p.Remedy = warning.Command
	}
	o.add(p)
}

// visibleHistories returns the Histories of the namespaces whose releases the caller may list.
func (dg *Diagnoser) visibleHistories(ctx context.Context, namespaces []string) (rows []*state.Row) {
	for _, namespace := range namespaces {
		if dg.mayListReleases(ctx, namespace) {
			rows = append(rows, dg.Cfg.Consensus.Store().List(release.KindHistory, namespace, "")...)
		}
	}
	return rows
}

// addReleases reports the updates, and the trials, undos and releases that have not been completed.
func (dg *Diagnoser) addReleases(ctx context.Context, o *Overview, histories []*state.Row) error {
	store := dg.Cfg.Consensus.Store()
	o.projects = map[string]*release.History{}
	for _, row := range histories {
		h, err := object.Shared[release.History](row)
		if err != nil {
			return err
		}

		if h.IsProject() {
			o.projects[h.Namespace] = h
		}
		if err := dg.addHeld(o, h); err != nil {
			return err
		}
		if h.Trial.Active() {
			dg.addTrial(o, h)
			continue
		}

		dg.addUndo(o, h)
		if h.Pending() != nil {
			o.Notes = append(o.Notes, h.Subject()+" is waiting for a snapshot of its volumes before an update")
		}

		head := h.Head()
		switch {
		case head == nil, h.Undo != nil, h.Hold != nil && !h.Run.Active():
		case h.RunOf(head).Active() && h.Run.Failure() == nil && h.Run.Review.IsFailing():
			o.add(failingUpdate(h))
		case h.RunOf(head).Active() && h.Run.Halt == nil:
			o.Notes = append(o.Notes, fmt.Sprintf("%s is applying %s of %s: %s", head.User, h.Label(head.Number), h.Subject(), h.Activity()))
		case head.Problem != nil && head.Summary != "":
			dg.addUnfinished(o, h)
		case head.Outcome == release.InProgress:
			o.Notes = append(o.Notes, fmt.Sprintf("%s is applying %s of %s", head.User, h.Label(head.Number), h.Subject()))
		case head.Outcome == release.Interrupted && len(store.List(object.KindPod, h.Namespace, object.LabelIndex(release.LabelProject, h.Namespace))) > 0:
			o.Warnings = append(o.Warnings, fmt.Sprintf(`%s of %s was interrupted, so some services may not be updated; %s`,
				h.Label(head.Number), h.Subject(), unfinishedAdvice(h)))
		}
	}
	if err := dg.addDirectories(ctx, o); err != nil {
		return err
	}
	return dg.addUpdates(ctx, o)
}

// failingUpdate describes an update whose new version receives visitors but fails a check. The problem
// is transient, because the version either recovers or is rolled back, and the result has its own notice.
func failingUpdate(h *release.History) Problem {
	text := fmt.Sprintf("%s of %s does not pass its checks yet: %s", h.Label(h.Head().Number), h.Subject(), h.Run.Review.Failing)
	if !h.Run.Irreversible() {
		text += "; it is rolled back if that lasts"
	}
	p := projectProblem(h, "checks", text).withRemedy(h.Command("status", "-w"))
	p.Transient = true
	return p
}

// runThatStarts returns the run that has yet to create the workload behind a Service, or nil. That
// workload's dependencies may pull images or migrate for minutes.
func (dg *Diagnoser) runThatStarts(svc *corev1.Service) *release.Run {
	h, _ := getObject[release.History](dg, object.ProjectHistoryKey(svc.Namespace))
	if h == nil || !h.Run.Active() || h.Run.Halt != nil {
		return nil
	}

	name := svc.Labels[release.LabelService]
	if step := h.Run.Step(name); name == "" || step == nil || !step.New || step.Written() {
		return nil
	}
	return h.Run
}

// awaitsFirstStart reports whether a Service lacks its workload without an outage. A new service takes
// over the ports and the routes of others only when it starts, but those may have had to stop before.
func (dg *Diagnoser) awaitsFirstStart(svc *corev1.Service) bool {
	run := dg.runThatStarts(svc)
	return run != nil && len(run.Steps[0].Stops) == 0
}

// addUnfinished reports the state in which a project's newest release has stopped. Its client may be gone.
func (dg *Diagnoser) addUnfinished(o *Overview, h *release.History) {
	if len(dg.Cfg.Consensus.Store().List(object.KindPod, h.Namespace, object.LabelIndex(release.LabelProject, h.Namespace))) == 0 {
		return // the project is down
	}

	head := h.Head()
	name := h.Label(head.Number) + " of " + h.Subject()
	remedy := "; " + unfinishedAdvice(h)

	switch head.Outcome {
	case release.Failed:
		o.Warnings = append(o.Warnings, name+" failed ("+head.Summary+")"+remedy)
	case release.Interrupted:
		o.Warnings = append(o.Warnings, name+" was interrupted ("+head.Summary+")"+remedy)
	case release.RolledBack: // the project needs no further command
		if head.Origin != release.ByUpdate && dg.Cfg.Now().Sub(head.Ended) < rollbackNoteTime {
			o.Notes = append(o.Notes, name+" failed ("+head.Summary+")")
		}
	default:
	}
}

// unfinishedAdvice returns the ways out of a release that has not finished.
func unfinishedAdvice(h *release.History) string {
	if h.LastRunOf(h.Head()).Irreversible() {
		return "its data may no longer suit the earlier images, so apply a version that works"
	}

	target := h.DefaultTarget(false)
	if target == nil || target.Outcome == release.Failed {
		return "apply it again"
	}
	return `apply it again, or run "` + h.Command("undo", "--to-revision", fmt.Sprint(target.Number)) + `"`
}

// rollbackNoteTime is how long status mentions a release that was rolled back.
const rollbackNoteTime = 24 * time.Hour

func (dg *Diagnoser) addUndo(o *Overview, h *release.History) {
	text := h.DescribeUndo(dg.Cfg.Now())
	if text == "" {
		return
	}
	p := Problem{ID: h.Namespace + "/" + h.Name + ":undo", Namespace: h.Namespace, Summary: text, Remedy: h.Command("history")}

	u := h.Undo
	if u == nil { // it has failed
		p.ID += "-" + h.LastUndo.ID
		p.Since = h.LastUndo.Ended
		o.Notes = append(o.Notes, text)
		o.Notices = append(o.Notices, p)
		return
	}
	p.Since = u.Since
	p.Transient = !u.Stuck() && dg.Cfg.Now().Sub(u.Since) < startupGrace
	o.add(p)
}

// explainRelease explains a workload that waits for an undo or a snapshot, or whose data a rollback
// has left as it is.
func (f *facts) explainRelease(e *printer.Explanation, obj object.Object) {
	store := f.Cfg.Consensus.Store()
	count := len(e.Findings)

	if warning := f.dataWarning(obj); warning != nil {
		e.Add("data", e.Now, "The data was not rolled back", warning.Text+"; "+warning.Advice())
	}
	if h, err := object.StoppedBy(store, obj); !f.failed(err) && h != nil && !h.Trial.Active() && h.Hold == nil {
		explainHold(e, h)
	}
	f.explainHeld(e, obj)
	if d, ok := obj.(*appsv1.Deployment); ok {
		if h, err := object.HistoryOf(store, d); !f.failed(err) {
			explainSnapshot(e, d, h)
		}
	}

	if len(e.Findings) > count {
		e.Findings = slices.DeleteFunc(e.Findings, func(finding kind.Finding) bool { return finding.About == "fine" })
	}
}

func explainHold(e *printer.Explanation, h *release.History) {
	if h.Undo != nil {
		e.Add("undo", e.Now, "No Pod starts until an undo allows it", h.DescribeUndo(e.Now))
		return
	}
	e.Add("release", e.Now, "The service is stopped, because a release changes a file that it mounts", h.Activity())
}

// explainSnapshot explains the snapshot before a Deployment's newest revision, unless it was taken.
func explainSnapshot(e *printer.Explanation, d *appsv1.Deployment, h *release.History) {
	last := h.Head()
	if last == nil || fmt.Sprint(last.Next) != d.Annotations[object.AnnotationRevision] {
		return
	}
	if h.Pending() != nil {
		e.Add("snapshot", last.At, "The rollout is waiting for a snapshot of the volumes")
	}
	for _, claim := range last.Data.In(storage.ClaimFailed) {
		e.Add("snapshot", last.At, fmt.Sprintf("Revision %d started without a snapshot of persistentvolumeclaim/%s", last.Next, claim.Claim), claim.Problem)
	}
}

// returnedWithMore reports whether the rollback of a Compose service also returns files, other objects or
// other services. A retry of its revision alone would then not be the same release.
func (dg *Diagnoser) returnedWithMore(d *appsv1.Deployment) bool {
	h, err := object.ReadHistory(dg.Cfg.Consensus.Store(), object.ProjectHistoryKey(d.Namespace))
	if err != nil || h.Run == nil {
		return false // it only affects a hint
	}

	step := h.Run.Step(d.Name)
	if step == nil || !step.Returns() {
		return false
	}

	routes := slices.ContainsFunc(step.Writes, func(c release.Change) bool { return c.Kind == object.KindService || c.Kind == object.KindIngress })
	return routes || len(step.Files) > 0 || len(h.Run.Select((*release.Step).Returns)) > 1
}
