package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
	"github.com/skein-dev/skein/internal/network/routestats"
)

// resultNoteTime is how long status mentions the result of a trial or an update.
const resultNoteTime = 24 * time.Hour

func projectProblem(h *release.History, topic, summary string) Problem {
	return Problem{ID: h.Namespace + "/" + h.Name + ":" + topic, Namespace: h.Namespace, Summary: summary, Remedy: h.Command("history"), topic: topic}
}

func closedID(h *release.History) string { return projectProblem(h, "closed", "").ID }

// isClosed reports whether a trial has paused the project in a namespace.
func (dg *Diagnoser) isClosed(namespace string) bool {
	_, closed := dg.Cfg.Consensus.Store().Get(object.ClosureKey(namespace))
	return closed
}

// addTrial reports the active trial of a project.
func (dg *Diagnoser) addTrial(o *Overview, h *release.History) {
	now := dg.Cfg.Now()
	text := updatestatus.Running(h, now)
	if !updatestatus.Overdue(h.Trial, now) {
		o.Notes = append(o.Notes, text)
		return
	}

	command, advice := dg.wayToOpen(h)
	p := projectProblem(h, "closed", text+"; "+advice).withRemedy(command)
	p.Since = h.Trial.Paused
	p.Final = true
	p.Dated = true // the message has the failure and the undo of this trial
	p.Log = h.Trial.Log
	o.add(p)
}

// wayToOpen returns the commands with which a user ends a trial that does not end by itself. A trial
// that is only late admits no other release, so an undo would run after the project has opened.
func (dg *Diagnoser) wayToOpen(h *release.History) (command, advice string) {
	if !h.Trial.IsStuck() {
		command = h.Command("status", "-w")
		return command, `the trial continues; to follow it, run "` + command + `"`
	}

	if updatestatus.UndoHangs(h, dg.Cfg.Now()) {
		return "skein status", updatestatus.HangingUndoAdvice
	}

	command, effect := dg.undoTo(h, h.Trial.Previous)
	advice = fmt.Sprintf(`to open the project, %s with a version that works (add --pull for a newer image of its tag), or "%s", which %s`, applyhint.Run(h.Namespace), command, effect)
	if h.Trial.Repeated() && h.Run != nil && h.Run.Failure() == nil {
		advice = "it opens by itself if the new version recovers, which may need a restart of the service; " + advice
	}
	return command, advice
}

// addResults adds a note for a project's last trial or update, and a notice for each recent update.
func (dg *Diagnoser) addResults(o *Overview, h *release.History, u *release.Updates) {
	results := updatestatus.Results(h, u)
	for i, result := range results {
		if dg.Cfg.Now().Sub(result.Ended) >= resultNoteTime {
			continue
		}
		if i == len(results)-1 && !isSuperseded(h, result) {
			o.Notes = append(o.Notes, result.Dated())
		}

		// An abandoned trial has been reported as a problem.
		if result.Unattended && !result.Abandoned {
			p := projectProblem(h, "update-"+result.ID, result.Text)
			p.Since = result.Ended
			p.Log = result.Log
			o.Notices = append(o.Notices, p)
		}
	}
}

// isSuperseded reports whether a user has installed another release since a result.
func isSuperseded(h *release.History, result updatestatus.Result) bool {
	head := h.Head()
	if head == nil || head.ID == result.ID {
		return false
	}
	return head.Origin == release.ByApply && head.Outcome == release.Succeeded && head.At.After(result.Ended)
}

// isOutage reports whether a problem means that a site or a service of a project does not work.
func (dg *Diagnoser) isOutage(p *Problem) bool {
	topic, _, _ := strings.Cut(p.topic, "/")
	if slices.Contains([]string{"errors", "requests", "backend", topicSymptoms}, topic) {
		return true
	}

	row, exists := dg.Cfg.Consensus.Store().Get(p.key)
	if !exists || !slices.Contains(row.Index, object.LabelIndex(release.LabelProject, p.Namespace)) {
		return false
	}
	if topic == "health" {
		return p.key.Kind != object.KindPersistentVolumeClaim && p.key.Kind != object.KindIngress
	}
	return slices.Contains([]string{"unavailable", "rollout", "listening", "selector"}, topic)
}

// followsFromTrial reports whether a problem is to be expected while a trial has paused the project.
func (dg *Diagnoser) followsFromTrial(p *Problem, t *release.Trial) bool {
	if p.key.Kind == object.KindPersistentVolumeClaim {
		return p.topic == "revert" && slices.Contains(t.Claims, p.key.Name)
	}
	return dg.isOutage(p)
}

// attributeToTrials removes the problems that a planned pause explains. If a pause is overdue, it
// becomes their cause instead.
func (dg *Diagnoser) attributeToTrials(o *Overview) {
	now := dg.Cfg.Now()
	kept := o.Problems[:0]
	for _, p := range o.Problems {
		switch h := o.projects[p.Namespace]; {
		case h == nil || h.Trial.Stage() == "" || !dg.followsFromTrial(&p, h.Trial):
		case updatestatus.Overdue(h.Trial, now):
			p.causes = append(slices.Clone(p.causes), closedID(h))
		default:
			o.Expected = append(o.Expected, p)
			continue
		}
		kept = append(kept, p)
	}
	o.Problems = kept
}

// sinceOpening omits the requests of a route from before the end of its project's last pause.
func (o *Overview) sinceOpening(namespace string, history routestats.History, now time.Time) routestats.History {
	h := o.projects[namespace]
	if h == nil || h.Trial == nil || h.Trial.Active() || h.Trial.Paused.IsZero() {
		return history
	}

	steps := max(0, int(now.Sub(h.Trial.Ended)/routestats.HistoryStep))
	history.Requests = history.Requests[:min(steps, len(history.Requests))]
	history.Failures = history.Failures[:min(steps, len(history.Failures))]
	return history
}

// awaitsUpdateNotice reports whether a problem is the failing rollout or the failed Job of an update
// without a trial. The earlier Pods still serve, and the update's notice has the reason.
func awaitsUpdateNotice(p *Problem, h *release.History) bool {
	head := h.Head()
	run := h.RunOf(head)
	if run == nil || head.Origin != release.ByUpdate || head.Verdict != "" || head.Outcome == release.Succeeded {
		return false
	}

	rollingOut := run.Active() && p.topic == "rollout"
	if !rollingOut && !p.Final {
		return false
	}
	return slices.ContainsFunc(run.Steps, func(s release.Step) bool { return s.Workload.Name == p.key.Name && s.NewProgram })
}

// explainTrial describes the active trial of a project.
func (dg *Diagnoser) explainTrial(e *printer.Explanation, h *release.History) {
	text := updatestatus.Running(h, e.Now)
	if !updatestatus.Overdue(h.Trial, e.Now) {
		e.Add("trial", e.Now, "A trial is in progress", text)
		return
	}

	_, advice := dg.wayToOpen(h)
	e.Add("trial", e.Now, "A trial keeps the project closed", text, advice)
}

// checkTrial adds a check if a trial has paused the project behind a site, and reports whether it has.
func (c *siteChecker) checkTrial(t *siteTarget, namespace string) (paused bool, err error) {
	store := c.Cfg.Consensus.Store()
	if !object.OnTrial(store, namespace) {
		return false, nil
	}
	h, err := object.ReadHistory(store, object.ProjectHistoryKey(namespace))
	if err != nil || h.Trial.Stage() == "" {
		return false, err
	}

	text := updatestatus.Running(h, c.Cfg.Now())
	if updatestatus.Overdue(h.Trial, c.Cfg.Now()) {
		_, advice := c.wayToOpen(h)
		t.add("service", checkProblem, "%s", text).Hint = advice
	} else {
		t.add("service", checkWarning, "requests wait, because %s", text)
	}
	return true, nil
}
