package releaseplan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Directories describes what a revert does to directories, and names those that it cannot return.
func Directories(changes []*skeinv1.DirectoryChanges) (lines Lines) {
	var kept Lines
	for _, d := range changes {
		label := DirectoryLabel(d)
		if d.GetProblem() != "" {
			kept = append(kept, keptLine(label, d.GetProblem()))
			continue
		}

		lines = append(lines, Line{"Reverts", label + ": " + describeCounts(d)})
		lines.add("Deletes", firstNames(d.GetDeletedNames(), d.GetDeleted()), " (in "+label+")")
		lines.add("Replaces", firstNames(d.GetReplacedNames(), d.GetReplaced()), " (in "+label+")")
		lines.add("Leaves", d.GetLeft(), " (in "+label+")")
	}
	return append(lines, kept...)
}

// DirectoryLabel returns the name of a directory for a message.
func DirectoryLabel(d *skeinv1.DirectoryChanges) string {
	return Quote(cmp.Or(d.GetLabel(), d.GetName()))
}

// Revertible returns the directories without a problem. One on several nodes appears once.
func Revertible(changes []*skeinv1.DirectoryChanges) (revertible []*skeinv1.DirectoryChanges) {
	isExcluded := map[string]bool{}
	for _, d := range changes {
		if d.GetProblem() != "" {
			isExcluded[d.GetName()] = true
		}
	}

	for _, d := range changes {
		if !isExcluded[d.GetName()] {
			revertible = append(revertible, d)
		}
		isExcluded[d.GetName()] = true
	}
	return revertible
}

// Quote returns a name as it is, unless it has characters that could disguise it or start another line.
func Quote(name string) string {
	if quoted := strconv.Quote(name); quoted[1:len(quoted)-1] != name {
		return quoted
	}
	return name
}

func keptLine(label, reason string) Line { return Line{"Keeps data", label + ", because " + reason} }

func describeCounts(d *skeinv1.DirectoryChanges) string {
	if d.GetDeleted()+d.GetReplaced()+d.GetRestored() == 0 {
		return "no file differs"
	}

	noun := "files"
	if d.GetDeleted() == 1 {
		noun = "file"
	}
	return fmt.Sprintf("deletes %d %s, replaces %d and restores %d", d.GetDeleted(), noun, d.GetReplaced(), d.GetRestored())
}

// firstNames adds the number of files that names omits.
func firstNames(names []string, total int64) []string {
	more := total - int64(len(names))
	if len(names) == 0 || more <= 0 {
		return names
	}
	return []string{fmt.Sprintf("%s and %d more", strings.Join(names, ", "), more)}
}

// DirectoryWarnings describes the directories that an undo cannot return. problems has the reason for each.
func DirectoryWarnings(problems map[string]string) (warnings []string) {
	for _, name := range slices.Sorted(maps.Keys(problems)) {
		warnings = append(warnings, "an undo cannot return "+DirectoryName(name)+", because "+problems[name])
	}
	return warnings
}

// DirectoryName returns the name of a host path or a claim for a message.
func DirectoryName(name string) string {
	if strings.Contains(name, "/") {
		return Quote(name)
	}
	return "persistentvolumeclaim/" + name
}
