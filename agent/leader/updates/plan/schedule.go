package plan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/autoupdate"
)

const (
	// companionSpan is how far apart the images of one upstream release can appear.
	companionSpan = 24 * time.Hour
	// reportTime is how long the result of a trial stays in place for its notification.
	reportTime = 10 * time.Minute
	// maintenancePoll is the delay between two plans while an update waits for other work.
	maintenancePoll = 15 * time.Second
	// A tag is restless once this many of its images were replaced, in at least twice the minimum age.
	restlessImages = 3
)

func installHint(project string) string {
	return "to install it, " + applyhint.Run(project, "--pull", "--trial")
}

// A decision is the state of a candidate and its explanation.
type decision struct {
	state        release.CandidateState
	reason, hint string
}

func (d decision) applyTo(c *release.Candidate) {
	c.State = d.state
	c.Reason = d.reason
	c.Hint = d.hint
}

func (p *planner) withdrawAll() {
	for i := range p.state.Tags {
		if c := p.state.Tags[i].Available; c != nil {
			decision{state: release.CandidateWaiting, reason: "the update policy is invalid"}.applyTo(c)
			c.InstallAt = time.Time{}
		}
	}
}

// schedule decides about each candidate.
func (p *planner) schedule() {
	var eligible []followed
	for _, t := range p.tags {
		c := t.Available
		if c == nil {
			continue
		}
		if c.FirstSeen.Sub(p.Now) > maxSkew {
			c.FirstSeen = p.Now
		}

		c.InstallAt = time.Time{}
		obstacle := p.obstacle(t)
		p.withSideEffects(obstacle, t).applyTo(c)
		if obstacle.state == "" {
			eligible = append(eligible, t)
		} else if !t.oldEnough().After(p.Now) {
			t.forgetMoves()
		}
	}
	if len(eligible) == 0 {
		p.state.Refusal = nil
		return
	}

	p.setTimes(eligible)
	p.selectNext(eligible)
	for _, t := range eligible {
		if !t.Available.InstallAt.After(p.Now) {
			t.forgetMoves()
		}
		p.explain(t).applyTo(t.Available)
	}
}

// forgetMoves is called once the moves of a tag no longer delay its candidate.
func (t followed) forgetMoves() {
	t.Available.Replaced = 0
	t.Available.MovingSince = time.Time{}
}

// isRestless reports whether a tag has moved so often that a window has passed without an update.
func (t followed) isRestless(now time.Time) bool {
	c := t.Available
	if c.Replaced < restlessImages || c.FirstSeen.Sub(c.MovingSince) < 2*t.image.MinAge {
		return false
	}
	_, closes := t.image.Hours.Next(c.MovingSince.Add(t.image.MinAge))
	return closes.Before(now)
}

// withSideEffects extends a hint to pull, which moves every tag of the project, by the other images that
// are held back or have no updates.
func (p *planner) withSideEffects(d decision, t followed) decision {
	pulls := d.state == release.CandidateManual || d.state == release.CandidateRejected
	if !pulls {
		return d
	}

	for _, other := range p.tags {
		if other.Tag != t.Tag && other.Available != nil && len(other.differences()) > 0 {
			d.hint += fmt.Sprintf("; that also installs the new %s, which changes %s", other.Reference, strings.Join(other.differences(), ", "))
		}
	}
	if len(p.Unfollowed) > 0 {
		d.hint += "; that also pulls the images without updates (" + Clean(strings.Join(p.Unfollowed, ", ")) + ")"
	}
	return d
}

// obstacle returns why no installation of a candidate can be planned, or the zero value.
func (p *planner) obstacle(t followed) decision {
	c := t.Available
	rejection := rejectionOf(t.Tag)
	differences := t.differences()
	install := installHint(p.state.Namespace)
	switch {
	case changeOf(p.state.Current, t.Reference).To == c.Digest:
		return decision{state: release.CandidateInstalling, reason: "it is being installed"}
	case p.History.Hold != nil:
		return decision{release.CandidateWaiting, "the project is held, because it may be older than its data", release.ApplyAdvice(p.state.Namespace)}
	case rejection != nil && rejection.Undone:
		return decision{release.CandidateRejected, fmt.Sprintf("release %d had it and was undone", rejection.Number), install}
	case rejection != nil:
		return decision{release.CandidateRejected, p.describeFailure(t, rejection.Number), install}
	case len(c.Lacks) > 0:
		return t.incomplete()
	case len(differences) > 0:
		return incompatible(p.state.Namespace, differences)
	case t.image.Mode != autoupdate.Auto:
		return decision{release.CandidateManual, `the update mode is "notify"`, install}
	case t.image.OptOut != "":
		return decision{release.CandidateManual, "its service has the label " + t.image.OptOut, install}
	case p.state.Untriable:
		return p.untriable()
	case p.Paused:
		return decision{release.CandidateWaiting, "updates are paused after a restore", fmt.Sprintf("run %q", cluster.ResumeUpdatesCommand(p.state.Namespace))}
	case t.image.Stopped:
		return stopped
	}
	return decision{}
}

// describeFailure names the other new images of a failed release, because any of them may be the cause.
func (p *planner) describeFailure(t followed, number int64) string {
	var others []string
	for _, other := range p.tags {
		failedToo := slices.ContainsFunc(other.Rejected, func(r release.Rejection) bool { return r.Number == number })
		if failedToo && other.Tag != t.Tag {
			others = append(others, other.Reference)
		}
	}

	text := fmt.Sprintf("it failed in release %d", number)
	if len(others) > 0 {
		text += " together with the new " + Clean(strings.Join(others, ", ")) + ", and may not be the cause"
	}
	return text
}

func (p *planner) untriable() decision {
	reason := "the project cannot be tried until its next apply"
	if r := p.History.Newest(endsTrials); r != nil && r.Problem != nil {
		reason += "; " + Clean(r.Problem.Message)
	}

	hint := "once the cause is fixed, " + applyhint.Run(p.state.Namespace) + "; add --pull to install it without a trial"
	return decision{release.CandidateManual, reason, hint}
}

var stopped = decision{state: release.CandidateWaiting, reason: "only stopped services use it, so it cannot be tested"}

func (t followed) incomplete() decision {
	return decision{state: release.CandidateWaiting, reason: "it has no new build for " + strings.Join(t.Available.Lacks, " and ") + " yet"}
}

func incompatible(project string, differences []string) decision {
	hint := "read its release notes first; " + installHint(project)
	if slices.Contains(differences, autoupdate.Collations) {
		hint = "follow a tag that names the current Debian release, or " + hint + ", and then REINDEX each database"
	}
	return decision{release.CandidateManual, "it changes " + strings.Join(differences, ", "), hint}
}

func (t followed) differences() []string {
	return slices.DeleteFunc(slices.Clone(t.Available.Differences), func(name string) bool {
		return slices.Contains(t.image.Overridden, autoupdate.Field(name))
	})
}

func (t followed) oldEnough() time.Time { return t.Available.FirstSeen.Add(t.image.MinAge) }

func (t followed) change() release.DigestChange {
	return release.DigestChange{Reference: t.Reference, From: t.Running, To: t.Available.Digest, Content: t.Available.Content}
}

// setTimes sets InstallAt. An image waits for those that appeared soon after it, because they may be
// parts of one program.
func (p *planner) setTimes(eligible []followed) {
	slices.SortStableFunc(eligible, func(a, b followed) int { return a.oldEnough().Compare(b.oldEnough()) })
	for len(eligible) > 0 {
		limit := eligible[0].oldEnough().Add(min(companionSpan, eligible[0].image.MinAge/2))
		size := 1
		for size < len(eligible) && !eligible[size].oldEnough().After(limit) {
			size++
		}

		for _, t := range eligible[:size] {
			t.Available.InstallAt = p.firstChance(t, eligible[size-1].oldEnough())
		}
		eligible = eligible[size:]
	}
}

// firstChance returns when a candidate can be installed. The result does not change while the window is
// open, so it can be in the past.
func (p *planner) firstChance(t followed, earliest time.Time) time.Time {
	gap := min(reportTime, t.image.Interval)
	if trial := p.History.Trial; trial != nil && trial.Ended.Sub(p.Now) <= maxSkew {
		earliest = latest(earliest, trial.Ended.Add(gap).Truncate(time.Second))
	}

	if last := p.state.Last; last != nil && last.Ended.Sub(p.Now) <= maxSkew {
		earliest = latest(earliest, last.Ended.Add(gap))
		opens, closes := t.image.Hours.Next(last.Started)
		if last.Verdict == release.VerdictAborted && !opens.After(last.Started) {
			earliest = latest(earliest, closes)
		}
	}

	opens, _ := t.image.Hours.Next(latest(earliest, p.Now))
	return latest(earliest, opens).UTC()
}

// selectNext chooses the candidates of the next update, and decides whether it starts now.
func (p *planner) selectNext(eligible []followed) {
	// A tag whose checks keep failing must not hold back the others forever.
	eligible = slices.DeleteFunc(slices.Clone(eligible), func(t followed) bool { return t.Overdue(p.Now) })
	if len(eligible) == 0 || p.busy() {
		return
	}

	first := slices.MinFunc(eligible, func(a, b followed) int { return a.Available.InstallAt.Compare(b.Available.InstallAt) })
	start := latest(first.Available.InstallAt, p.Now)
	confirmed := true
	for _, t := range eligible {
		if t.Available.InstallAt.After(start) {
			continue
		}
		p.actions.Scheduled = append(p.actions.Scheduled, t.change())
		confirmed = confirmed && t.Error == "" && p.isCompared(t.Tag) && !p.needsConfirmation(t)
	}

	switch {
	case start.After(p.Now):
		p.actions.wakeAt(start)
	case p.Maintenance != "":
		p.actions.wakeAt(p.Now.Add(maintenancePoll))
	default:
		p.actions.Install = confirmed
	}
}

// explain describes a candidate that has an InstallAt.
func (p *planner) explain(t followed) decision {
	c := t.Available
	due := !c.InstallAt.After(p.Now)
	scheduled := func(reason string) decision { return decision{state: release.CandidateScheduled, reason: reason} }
	switch {
	case t.Error != "":
		return decision{state: release.CandidateWaiting, reason: "the last check of the registry failed"}
	case p.state.Refusal != nil:
		return decision{release.CandidateRefused, p.state.Refusal.Message, p.state.Refusal.Hint}
	case due && p.busy():
		return scheduled("it waits for another release of the project")
	case due && p.Maintenance != "":
		return scheduled("it waits for " + p.Maintenance)
	case due:
		return scheduled("it waits for the registry to confirm the project's new images")
	case t.isRestless(p.Now):
		return decision{
			release.CandidateRestless, "the tag keeps moving before an image is old enough in an update window",
			"lower min_age, add days to the window, or follow a tag that changes less often",
		}
	case !t.oldEnough().After(p.Now):
		return scheduled("it waits for the update window")
	}
	return scheduled("it has not reached the minimum age")
}

// ForUser returns the changes that a user can install now, and the reasons against the other
// candidates. Next must have been called with the same arguments.
func ForUser(in *Input, state *release.Updates) (changes []release.DigestChange, omitted []release.Problem) {
	for i := range in.Images {
		t := followed{Tag: TagOf(state, in.Images[i].Reference), image: &in.Images[i]}
		var against decision
		switch {
		case t.Available == nil:
			continue
		case !in.isCompared(t.Tag):
			against.reason = "it has not been compared with the running image yet"
		case len(t.Available.Lacks) > 0:
			against = t.incomplete()
		case len(t.differences()) > 0:
			against = incompatible(state.Namespace, t.differences())
		case t.image.Stopped:
			against = stopped
		default:
			changes = append(changes, t.change())
			continue
		}
		omitted = append(omitted, release.Problem{Message: "cannot install the new image of " + t.Reference + ": " + against.reason, Hint: against.hint})
	}
	return changes, omitted
}
