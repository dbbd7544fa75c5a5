package hostpaths

import (
	"slices"

	"github.com/skein-dev/skein/internal/project/inplace"
)

// userDirs are created by the operating system, but hold only the files of its users.
var userDirs = []string{"/home", "/media", "/mnt", "/opt", "/root", "/srv"}

// IsSystem reports whether a clean, absolute path has files of the operating system. Backups leave such
// a path out, and restores never write to it. directory is that of the project, or "/" if it is unknown.
func IsSystem(path, directory string) bool {
	if slices.Contains(userDirs, path) || Within(path, "/run/media") {
		return false
	}
	return Within(path, "/var/run") || inplace.BelongsToHost(path, directory)
}
