package backend

import "github.com/skein-dev/skein/agent/object/directory"

// DirectoryRevertStep describes what a revert of directories is doing.
func DirectoryRevertStep(r *directory.Revert) string {
	switch {
	case r.Problem != "":
		return "waiting: " + r.Problem
	case r.Phase == directory.RevertWriting:
		return "writing the files"
	}
	return "stopping the Pods, and saving the present data"
}

// DirectoryProblems returns the problems of members that need a report, by name. It returns nil for none.
func DirectoryProblems(members []directory.Member) (problems map[string]string) {
	for _, m := range members {
		if m.Problem == "" || m.Quiet {
			continue
		}
		if problems == nil {
			problems = map[string]string{}
		}
		problems[m.Name] = m.Problem
	}
	return problems
}
