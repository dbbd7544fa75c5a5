package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/releaseplan"
)

const topicUpdateCheck = "update-check/"

// addUpdates reports the past and the coming updates of the projects, whose Histories o must have.
func (dg *Diagnoser) addUpdates(ctx context.Context, o *Overview) error {
	store := dg.Cfg.Consensus.Store()
	namespaces := slices.Collect(maps.Keys(o.projects))
	for _, row := range store.List(release.KindUpdates, "", "") { // a restored project has no History yet
		namespace := row.Key.Namespace
		selected := slices.Contains(o.Namespaces, namespace) && dg.mayListReleases(ctx, namespace)
		if selected || len(o.Namespaces) == 0 {
			namespaces = append(namespaces, namespace)
		}
	}
	slices.Sort(namespaces)

	coverage := map[string]*release.Coverage{}
	for _, namespace := range slices.Compact(namespaces) {
		u, err := updatestatus.Read(store, namespace)
		if err != nil {
			return err
		}
		h := cmp.Or(o.projects[namespace], &release.History{ObjectMeta: u.ObjectMeta})
		dg.addResults(o, h, u)
		dg.addChecks(o, h, u)
		if u.Coverage != nil {
			coverage[namespace] = u.Coverage
		}

		if len(u.Tags) > 0 { // a preview has a policy, but follows no tags
			caveats, err := updatestatus.Caveats(store, namespace)
			if err != nil {
				return err
			}
			o.Notes = append(o.Notes, caveats...)
		}
	}
	o.addCoverage(coverage)
	return nil
}

// addCoverage reports what the updates of the projects would protect and check.
func (o *Overview) addCoverage(byProject map[string]*release.Coverage) {
	byClass := map[string][]string{}
	for _, project := range slices.Sorted(maps.Keys(byProject)) {
		coverage := byProject[project].Message()
		class := updatestatus.Printable(releaseplan.CoverageClass(coverage))
		byClass[class] = append(byClass[class], project)

		if text := releaseplan.NeighborWarning(project, coverage); text != "" {
			o.Warnings = append(o.Warnings, text)
		}
	}

	for _, class := range slices.Sorted(maps.Keys(byClass)) {
		o.Notes = append(o.Notes, releaseplan.CoverageNote(byClass[class], class))
	}
}

func (dg *Diagnoser) mayListReleases(ctx context.Context, namespace string) bool {
	return dg.Allowed(ctx, authz.OnKey("list", state.Key{Kind: object.KindDeployment, Namespace: namespace}))
}

// addChecks reports what the checks of a project's tags have found.
func (dg *Diagnoser) addChecks(o *Overview, h *release.History, u *release.Updates) {
	if u.Error != "" {
		text := h.Subject() + " has invalid update settings; " + updatestatus.Printable(u.Error) + "; " + applyhint.Run(h.Namespace)
		o.add(projectProblem(h, "update-policy", text).withRemedy(applyhint.Command(h.Namespace)))
	}
	if u.Paused {
		resume := cluster.ResumeUpdatesCommand(h.Namespace)
		o.add(projectProblem(h, "updates-paused", fmt.Sprintf("the updates of %s are paused after a restore (run %q)", h.Subject(), resume)).withRemedy(resume))
	}

	for i := range u.Tags {
		tag := &u.Tags[i]
		switch text := updatestatus.Unchecked(h.Namespace, tag); {
		case tag.Overdue(dg.Cfg.Now()):
			o.add(projectProblem(h, topicUpdateCheck+tag.Reference, text).withRemedy("skein status"))
		case text != "":
			o.Notes = append(o.Notes, text)
		}

		if tag.Available != nil {
			o.addCandidate(h, u, tag)
		}
	}
}

// addCandidate notes an available image, and adds a notice if it needs a user's decision.
func (o *Overview) addCandidate(h *release.History, u *release.Updates, tag *release.Tag) {
	c := tag.Available
	text := updatestatus.Available(h.Namespace, tag)
	if c.State == release.CandidateRestless {
		o.Warnings = append(o.Warnings, text)
	} else {
		o.Notes = append(o.Notes, text)
	}

	// While a notice is expected, the targets remember it, so a change of the state does not repeat it.
	offer := func(topic string, due bool) {
		p := projectProblem(h, topic, text)
		p.Since = c.FirstSeen
		if due {
			o.Notices = append(o.Notices, p)
		} else {
			o.Expected = append(o.Expected, p)
		}
	}

	needsUser := c.State == release.CandidateManual || c.State == release.CandidateRefused
	offer("available/"+tag.Reference+"@"+c.Content, needsUser && !resultExplains(u, c))
	if !c.MovingSince.IsZero() {
		offer(fmt.Sprintf("restless/%s@%d", tag.Reference, c.MovingSince.Unix()), c.State == release.CandidateRestless)
	}
}

// resultExplains reports whether the notice of the last update has reported why a candidate needs a user.
func resultExplains(u *release.Updates, c *release.Candidate) bool {
	last := u.Last
	if last == nil || !slices.ContainsFunc(last.Changes, func(change release.DigestChange) bool { return change.Content == c.Content }) {
		return false
	}

	sameRefusal := u.Refusal != nil && last.Problem != nil && u.Refusal.Message == last.Problem.Message
	return sameRefusal || last.Problem.Recurs() || last.Verdict == release.VerdictInconclusive
}

// explainUpdates describes the trial and the updates of the project to which an object belongs.
func (f *facts) explainUpdates(e *printer.Explanation, obj object.Object) {
	namespace := obj.GetNamespace()
	if namespace == "" || obj.GetLabels()[release.LabelProject] != namespace || !f.mayListReleases(f.ctx, namespace) {
		return
	}
	h, err := object.ReadHistory(f.Cfg.Consensus.Store(), object.ProjectHistoryKey(namespace))
	if f.failed(err) {
		return
	}
	u, err := updatestatus.Read(f.Cfg.Consensus.Store(), namespace)
	if f.failed(err) {
		return
	}

	if h.Trial.Stage() != "" {
		e.Findings = slices.DeleteFunc(e.Findings, func(finding kind.Finding) bool { return finding.About == "fine" })
	}
	if h.Trial.Active() {
		f.explainTrial(e, h)
	} else if last := updatestatus.Last(h, u); last != nil {
		e.Add("update", last.Ended, "The last trial or update ended at "+e.When(last.Ended), last.Text)
	}

	for i := range u.Tags {
		tag := &u.Tags[i]
		if !slices.Contains(tag.Services, obj.GetLabels()[release.LabelService]) {
			continue
		}
		if tag.Available != nil {
			e.Add("update", e.Now, "A newer image exists", updatestatus.Available(namespace, tag))
		}
		if text := updatestatus.Unchecked(namespace, tag); text != "" {
			e.Add("update", e.Now, "The image may be out of date", text)
		}
	}
}
