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
