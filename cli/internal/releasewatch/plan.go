package releasewatch

import (
	"fmt"
	"io"
	"strings"

	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// PrintPlan describes the effects of a release. plan is nil if there are none.
func PrintPlan(w io.Writer, plan *skeinv1.ReleasePlan) {
	line := func(title string, items []string, suffix string) {
		if len(items) > 0 {
			fmt.Fprintf(w, "%-9s %s\n", title+":", textutil.Sanitize(strings.Join(items, ", ")+suffix))
		}
	}

	for _, change := range imageChanges(plan) {
		line("Image", []string{change}, "")
	}
	line("Writes", plan.GetLiveFiles(), " (while the services run, so they see the new files before their own update)")
	line("Writes", plan.GetStoppedFiles(), " (while the services that mount it are stopped)")
	line("Runs", plan.GetMigrations(), "")
	line("Starts", plan.GetStarts(), "")
	line("Restarts", plan.GetRestarts(), "")
	line("Updates", plan.GetUpdates(), " (without a restart)")
	line("Removes", plan.GetRemoves(), "")
	line("Data", describeData(plan), "")
	if plan.GetTrial() {
		line("Trial", []string{"all services stop, and requests wait until the new version has passed or has been undone"}, "")
	}
}

func describeData(plan *skeinv1.ReleasePlan) []string {
	unsaved := strings.Join(plan.GetUnsavedClaims(), ", ")
	saved := strings.Join(plan.GetSavedClaims(), ", ")
	foreign := strings.Join(plan.GetForeignData(), ", ")

	switch {
	case unsaved != "":
		return []string{"cannot be undone, because only mirrored volumes have snapshots (not mirrored: " + unsaved + ")"}
	case saved != "" && foreign != "":
		return []string{"can be undone from a snapshot of " + saved, "but not in " + foreign}
	case saved != "":
		return []string{"can be undone from a snapshot of " + saved}
	case foreign != "":
		return []string{"cannot be undone, because skein does not manage " + foreign}
	}
	return nil
}

// PrintImages prints each change of image in a plan, which may be nil.
func PrintImages(w io.Writer, plan *skeinv1.ReleasePlan) {
	for _, change := range imageChanges(plan) {
		fmt.Fprintf(w, "image %s\n", textutil.Sanitize(change))
	}
}

// imageChanges describes each change once, with the services that make it.
func imageChanges(plan *skeinv1.ReleasePlan) []string {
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
