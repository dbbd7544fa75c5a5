package releaseplan

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// DataQuestion is what a user must confirm before an undo with data.
const DataQuestion = "Return to this code and data?"

// An Undo is a request for an undo, with its preview.
type Undo struct {
	Request *skeinv1.UndoReleaseRequest
	Plan    *skeinv1.UndoPlan
}

// Subject returns what the undo changes, such as "project shop".
func (u Undo) Subject() string {
	if name := u.Request.GetDeployment(); name != "" {
		return "deployment/" + name
	}
	return "project " + u.Request.GetNamespace()
}

// Label returns "release 3" for a project, and "revision 3" for a Deployment.
func (u Undo) Label(number int64) string {
	if u.Request.GetDeployment() != "" {
		return fmt.Sprint("revision ", number)
	}
	return fmt.Sprint("release ", number)
}

// Target describes the version to which the undo returns, given the releases of a project.
func (u Undo) Target(releases []*skeinv1.ReleaseInfo) Line {
	to := u.Label(u.Plan.GetTo())
	text := to + " of " + u.Subject()
	if commit := u.Plan.GetCommit(); commit != nil {
		text += " (" + strings.TrimSpace(ShortCommit(commit)+" "+commit.GetSubject()) + ")"
	}
	text += ", from " + u.Label(u.Plan.GetFrom())

	for _, r := range releases {
		failed := r.GetOutcome() == "failed" || r.GetOutcome() == "rolled back"
		if failed && r.GetNumber() == u.Plan.GetTo() {
			text += "; " + to + " had failed"
		}
	}
	return Line{"Returns to", text}
}

// ShortCommit abbreviates a commit's hash. commit may be nil.
func ShortCommit(commit *skeinv1.GitCommit) string {
	hash := commit.GetHash()
	hash = hash[:min(len(hash), 8)]
	if commit.GetDirty() && hash != "" {
		return hash + "-dirty"
	}
	return hash
}

// Data describes the effects of an undo with data on the volumes and the Pods.
func (u Undo) Data(now time.Time, formatAge func(time.Duration) string) (lines Lines) {
	plan := u.Plan
	lines.add("Reverts", prefixed("persistentvolumeclaim/", plan.GetClaims()), "")
	lines = append(lines, Directories(plan.GetDirectories())...)

	since := time.Unix(plan.GetSnapshotAt(), 0).UTC()
	writes := fmt.Sprintf("all writes of the last %s, since %s UTC (%s changed)",
		formatAge(max(0, now.Sub(since))), since.Format(time.DateTime), bytesize.BinaryWithUnit(plan.GetBytes()))
	if plan.GetWhileRunning() {
		writes += ", and any that a service had only in memory then"
	}
	if plan.GetDiscards() {
		lines = append(lines, Line{"Discards", writes + "; this cannot be undone"})
	} else {
		lines = append(lines, Line{"Sets aside", writes})
	}

	lines.add("Deletes", prefixed("snapshot ", plan.GetDiscardedSnapshots()), "")
	lines = append(lines, u.kept()...)
	for _, claim := range slices.Sorted(maps.Keys(plan.GetMoves())) {
		lines = append(lines, Line{"Moves", "persistentvolumeclaim/" + claim + " to " + plan.GetMoves()[claim] + ", which has its snapshot"})
	}
	lines.add("Stops", prefixed("pod/", plan.GetPods()), "")
	return lines
}

// kept describes the claims and the host paths that keep their data.
func (u Undo) kept() (lines Lines) {
	var unexplained []string
	for _, name := range u.Plan.GetKept() {
		if reason := u.Plan.GetKeptReasons()[name]; reason != "" {
			lines = append(lines, keptLine(Quote(name), reason))
		} else {
			unexplained = append(unexplained, Quote(name))
		}
	}

	lines.add("Keeps data", unexplained, " (not in a snapshot)")
	return lines
}

// Inputs names the variables and the files that go back.
func (u Undo) Inputs() (lines Lines) {
	lines.add("Variables", u.Plan.GetVariables(), "")
	lines.add("Files", u.Plan.GetFiles(), "")
	return lines
}

func prefixed(prefix string, names []string) (out []string) {
	for _, name := range names {
		out = append(out, prefix+name)
	}
	return out
}
