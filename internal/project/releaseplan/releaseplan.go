// Package releaseplan describes the plans of releases and undos, so that the CLI and the dashboard show
// the same words. The text may contain users' input, which the caller must make safe to display.
package releaseplan

import (
	"path"
	"slices"
	"strings"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Line is one effect of a plan.
type Line struct {
	Title string `json:"title"`
	Text  string `json:"text"`
}

// Lines describe a plan.
type Lines []Line

func (lines *Lines) add(title string, items []string, suffix string) {
	if len(items) > 0 {
		*lines = append(*lines, Line{title, strings.Join(items, ", ") + suffix})
	}
}

// Release describes the effects of a release. plan is nil if there are none.
func Release(plan *skeinv1.ReleasePlan) (lines Lines) {
	for _, change := range ImageChanges(plan) {
		lines.add("Image", []string{change}, "")
	}
	lines.add("Writes", plan.GetLiveFiles(), " (while the services run, so they see the new files before their own update)")
	lines.add("Writes", plan.GetStoppedFiles(), " (while the services that mount it are stopped)")
	lines.add("Runs", plan.GetMigrations(), "")
	lines.add("Starts", plan.GetStarts(), "")
	lines.add("Restarts", plan.GetRestarts(), "")
	lines.add("Updates", plan.GetUpdates(), " (without a restart)")
	lines.add("Removes", plan.GetRemoves(), "")
	lines.add("Data", DescribeData(plan), "")
	if plan.GetTrial() {
		lines.add("Trial", []string{"all services stop, and requests wait until the new version has passed or has been undone"}, "")
	}
	protected, unsaved := splitRehearsed(plan)
	lines.add("Overlay", protected, " (protected during the rehearsal)")
	lines.add("Overlay", unsaved, " (protected during the rehearsal; there is no way back once the second run starts)")
	if plan.GetUnisolated() {
		lines.add("Risk", []string{describeUnisolated(plan)}, "")
	}
	return lines
}

// splitRehearsed divides the storage on a trial's overlay by whether it has earlier data that no snapshot saves.
func splitRehearsed(plan *skeinv1.ReleasePlan) (protected, unsaved []string) {
	if len(plan.GetSavedDirectories()) == 0 {
		return nil, plan.GetRehearsed()
	}

	for _, name := range plan.GetRehearsed() {
		if slices.Contains(plan.GetForeignData(), name) || slices.Contains(plan.GetUnsavedClaims(), name) {
			unsaved = append(unsaved, name)
		} else {
			protected = append(protected, name)
		}
	}
	return protected, unsaved
}

func describeUnisolated(plan *skeinv1.ReleasePlan) string {
	if plan.GetTrial() {
		return "a failure reverts nothing outside the project, so " + MigratedData
	}
	return "a failure reverts no data, so " + MigratedData
}

// DescribeData returns the clauses that state whether an undo can return the data of a release.
func DescribeData(plan *skeinv1.ReleasePlan) []string {
	unsaved := strings.Join(plan.GetUnsavedClaims(), ", ")
	saved := strings.Join(slices.Concat(plan.GetSavedClaims(), plan.GetSavedDirectories()), ", ")
	foreign := withReasons(plan.GetForeignData(), plan.GetDirectoryProblems())
	savesDirectories := len(plan.GetSavedDirectories())+len(plan.GetDirectoryProblems()) > 0

	switch {
	case unsaved != "" && savesDirectories:
		all := slices.Concat(plan.GetForeignData(), plan.GetUnsavedClaims())
		return []string{"cannot be undone, because there is no snapshot of " + withReasons(all, plan.GetDirectoryProblems())}
	case unsaved != "":
		return []string{"cannot be undone, because only mirrored volumes have snapshots (not mirrored: " + unsaved + ")"}
	case saved != "" && foreign != "":
		return []string{"can be undone from a snapshot of " + saved, "but not in " + foreign}
	case saved != "":
		return []string{"can be undone from a snapshot of " + saved}
	case foreign != "" && savesDirectories:
		return []string{"cannot be undone, because there is no snapshot of " + foreign}
	case foreign != "":
		return []string{"cannot be undone, because skein does not manage " + foreign}
	}
	return nil
}

// withReasons lists claims and host paths. Those with the same problem share one mention of it.
func withReasons(names []string, problems map[string]string) string {
	var reasons []string
	byReason := map[string][]string{}
	for _, name := range names {
		reason := problems[path.Clean(name)]
		if byReason[reason] == nil {
			reasons = append(reasons, reason)
		}
		byReason[reason] = append(byReason[reason], Quote(name))
	}

	var groups []string
	for _, reason := range reasons {
		group := strings.Join(byReason[reason], ", ")
		if reason != "" {
			group += " (" + reason + ")"
		}
		groups = append(groups, group)
	}
	return strings.Join(groups, "; ")
}

// ImageChanges describes each change once, with the services that make it.
func ImageChanges(plan *skeinv1.ReleasePlan) []string {
	var changes []string
	services := map[string][]string{}
	for _, image := range plan.GetImages() {
		change := shortImage(image.GetFrom()) + " -> " + shortImage(image.GetTo())
		if services[change] == nil {
			changes = append(changes, change)
		}
		services[change] = append(services[change], image.GetService())
	}

	for i, change := range changes {
		changes[i] = change + " (" + strings.Join(services[change], ", ") + ")"
	}
	return changes
}

func shortImage(image string) string {
	name, digest, ok := strings.Cut(image, "@sha256:")
	if !ok {
		return image
	}
	return name + "@" + digest[:min(len(digest), 12)]
}
