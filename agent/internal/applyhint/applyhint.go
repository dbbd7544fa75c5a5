// Package applyhint words the cluster's suggestions to apply a Compose project.
package applyhint

import (
	"slices"
	"strings"
)

// Command returns the command that applies a project. It names the project, because one directory can
// be deployed under several names.
func Command(project string, flags ...string) string {
	return strings.Join(slices.Concat([]string{"skein apply"}, flags, []string{"-p", project}), " ")
}

// Run returns the instruction to run Command.
func Run(project string, flags ...string) string {
	text := `run "` + Command(project, flags...) + `" in the project's directory`
	if slices.Contains(flags, "--pull") {
		text += " (--pull moves every tag of the project to its newest image)"
	}
	return text
}
