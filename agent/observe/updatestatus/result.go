package updatestatus

import (
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/project/releaseplan"
)

// A Result is how a trial or an automatic update has ended.
type Result struct {
	ID         string // of the request
	Ended      time.Time
	Verdict    release.Verdict // an update without a trial has the closest one
	Unattended bool
	// Abandoned is set if a user has ended a stuck trial.
	Abandoned bool
	Text      string
	Log       []string // only for those who may read the project's logs
}

// Dated returns Text with the time of the end.
func (r *Result) Dated() string { return "at " + formatTime(r.Ended) + ", " + r.Text }

// Results returns the recorded results of a project's trials and automatic updates, oldest first.
func Results(h *release.History, u *release.Updates) (results []Result) {
	t := h.Trial
	for i := range h.Releases {
		r := &h.Releases[i]
		isLastTrial := t != nil && t.ID == r.ID
		running := r.Outcome == release.InProgress || r.Outcome == release.RollingOut || h.RunOf(r).Active()
		if r.Origin == release.ByUpdate && !isLastTrial && !running {
			results = append(results, releaseResult(h, r))
		}
	}
	if t != nil && !t.Active() {
		results = append(results, trialResult(h))
	}
	if last := u.Last; last != nil && leftNoRecord(h, last) {
		result := Result{ID: last.ID, Ended: last.Ended, Verdict: last.Verdict, Unattended: last.User == ""}
		result.describe(h, "", last.Problem, last.Summary)
		results = append(results, result)
	}

	slices.SortStableFunc(results, func(a, b Result) int { return a.Ended.Compare(b.Ended) })
	return results
}

// leftNoRecord reports whether an update has neither a release nor a trial in the History.
func leftNoRecord(h *release.History, update *release.Update) bool {
	isLastTrial := h.Trial != nil && h.Trial.ID == update.ID
	return update.Number == 0 && !isLastTrial
}

// Last returns the newest of the Results, or nil.
func Last(h *release.History, u *release.Updates) *Result {
	results := Results(h, u)
	if len(results) == 0 {
		return nil
	}
	return &results[len(results)-1]
}

func trialResult(h *release.History) Result {
	t := h.Trial
	result := Result{ID: t.ID, Ended: t.Ended, Verdict: t.Verdict, Unattended: t.Unattended, Abandoned: t.Stuck != "", Log: t.Log}

	pause := ""
	if d := Pause(t); d > 0 {
		pause = route.DescribePause(d.Round(time.Second))
	}
	clauses := []string{t.Summary(), newImages(h, h.Numbered(t.Number)), pause}
	returned := ""
	switch {
	case t.Undone && t.Unisolated:
		returned = returnedVolumes
	case t.Undone:
		returned = returnedAll
	}
	result.describe(h, returned, t.Problem, slices.Concat(clauses, t.Warnings, t.Remarks)...)
	return result
}

// releaseResult describes an update that had no trial, or whose trial is no longer recorded.
func releaseResult(h *release.History, r *release.Release) Result {
	result := Result{ID: r.ID, Ended: r.Ended, Verdict: r.Verdict, Unattended: true}
	switch {
	case r.Verdict != "":
		result.Abandoned = r.Outcome == release.Failed
	case r.Outcome == release.Succeeded:
		result.Verdict = release.VerdictPassed
	case r.Problem.Recurs():
		result.Verdict = release.VerdictAborted
	case r.Outcome == release.Failed, r.Outcome == release.RolledBack:
		result.Verdict = release.VerdictFailed
	default:
		result.Verdict = release.VerdictAborted
	}

	returned := "" // the summary of a trial has what has returned
	if r.Verdict == "" && r.Outcome == release.RolledBack {
		returned = returnedCode
	}
	result.describe(h, returned, r.Problem, append([]string{r.Summary, describeKeptData(r), newImages(h, r)}, r.Remarks...)...)
	return result
}

// describeKeptData returns a clause for an update that has run without a trial and did not succeed, or "".
func describeKeptData(r *release.Release) string {
	hasRun := slices.ContainsFunc(r.Services, func(s release.Service) bool {
		return s.State != release.ServiceUnchanged && s.State != release.ServicePending
	})
	if r.Verdict != "" || r.Outcome == release.Succeeded || !hasRun {
		return ""
	}
	return "no data was reverted, inside or outside the project, so " + releaseplan.MigratedData
}

// These clauses continue the headline of a failure.
const (
	returnedAll     = " and was undone"
	returnedVolumes = ", and its code and volumes were reverted"
	returnedCode    = ", and only the code was rolled back"
)

// describe sets Text. problem may be nil, and returned and details may be empty.
func (r *Result) describe(h *release.History, returned string, problem *release.Problem, details ...string) {
	if problem != nil {
		details = slices.Concat([]string{problem.Message}, details, []string{problem.Hint})
	}

	clauses := []string{r.headline(h, returned)}
	for _, text := range details {
		if text != "" {
			clauses = append(clauses, Printable(text))
		}
	}
	r.Text = strings.Join(clauses, "; ")
}

func (r *Result) headline(h *release.History, returned string) string {
	subject := "the trial of " + h.Subject()
	if r.Unattended {
		subject = "the update of " + h.Subject()
	}

	switch {
	case r.Verdict == release.VerdictPassed && r.Unattended:
		return h.Subject() + " was updated"
	case r.Verdict == release.VerdictPassed:
		return subject + " passed"
	case r.Verdict == release.VerdictInconclusive:
		return h.Subject() + " cannot be tried, and was not updated"
	case r.Verdict == release.VerdictAborted:
		return subject + " was aborted"
	}
	return subject + " failed" + returned
}

// newImages names the images that a release has changed, or returns "". r may be nil.
func newImages(h *release.History, r *release.Release) string {
	if r == nil {
		return ""
	}

	previous := h.Numbered(r.Number - 1)
	var names []string
	for _, image := range r.Images {
		name := imageName(image.Reference, image.Digest)
		unchanged := previous != nil && slices.Contains(previous.Images, image)
		if !unchanged && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return h.Label(r.Number) + " has " + strings.Join(names, ", ")
}

// imageName returns a reference with the beginning of its digest.
func imageName(reference, digest string) string {
	_, hex, ok := strings.Cut(digest, ":")
	if !ok || strings.Contains(reference, "@") {
		return reference
	}
	return reference + "@" + hex[:min(len(hex), 12)]
}
