package releasewatch

import (
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/releaseplan"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// PrintPlan describes the effects of a release. plan is nil if there are none.
func PrintPlan(w io.Writer, plan *skeinv1.ReleasePlan) { printLines(w, releaseplan.Release(plan)) }

// PrintCoverage describes what an update would protect and check. coverage may be nil.
func PrintCoverage(w io.Writer, coverage *skeinv1.UpdateCoverage) {
	if coverage != nil {
		fmt.Fprintln(w, "An automatic update or a trial of this project:")
		printLines(w, releaseplan.Coverage(coverage))
	}
}

func printLines(w io.Writer, lines releaseplan.Lines) {
	for _, line := range lines {
		fmt.Fprintf(w, "%-9s %s\n", line.Title+":", textutil.Sanitize(line.Text))
	}
}

// PrintImages prints each change of image in a plan, which may be nil.
func PrintImages(w io.Writer, plan *skeinv1.ReleasePlan) {
	for _, change := range releaseplan.ImageChanges(plan) {
		fmt.Fprintf(w, "image %s\n", textutil.Sanitize(change))
	}
}

// NoteUnsavedData prints a note if a plan, which may be nil, changes an image or runs a trial, while an undo
// could not return all of the project's data. It omits what apply reports once in a warning.
func NoteUnsavedData(w io.Writer, plan *skeinv1.ReleasePlan) {
	savesDirectories := len(plan.GetSavedDirectories())+len(plan.GetDirectoryProblems()) > 0
	if len(plan.GetRehearsed()) > 0 {
		if savesDirectories && len(plan.GetSavedDirectories()) == 0 {
			printDataNote(w, "the changes of the trial's second run", plan)
		}
		return
	}

	hasUnsaved := len(plan.GetUnsavedClaims())+len(plan.GetForeignData()) > 0
	if savesDirectories {
		isClaim := func(name string) bool { return !path.IsAbs(name) }
		hasUnsaved = slices.ContainsFunc(plan.GetForeignData(), isClaim)
	}
	if hasUnsaved && len(plan.GetImages()) > 0 {
		printDataNote(w, "a new image's changes to the data", plan)
	}
}

func printDataNote(w io.Writer, subject string, plan *skeinv1.ReleasePlan) {
	fmt.Fprintf(w, "note: %s %s\n", subject, textutil.Sanitize(strings.Join(releaseplan.DescribeData(plan), ", ")))
}
