package inplace

import "slices"

var (
	// systemTrees belong to the operating system, with everything below them.
	systemTrees = []string{
		"/bin", "/boot", "/dev", "/etc", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys", "/usr", "/var/lib/docker", "/var/lib/containerd",
	}
	// systemDirs belong to it too, but may contain a project's data.
	systemDirs = []string{"/", "/home", "/media", "/mnt", "/opt", "/root", "/srv", "/tmp", "/var", "/var/lib", "/var/log", "/var/tmp"}
)

// BelongsToHost reports whether the operating system needs a path under its name. directory is that of the
// project, or "/" if it is unknown.
func BelongsToHost(path, directory string) bool {
	if slices.Contains(systemDirs, path) {
		return true
	}

	inProject := Within(path, directory) && directory != "/" && !slices.Contains(systemTrees, directory)
	return !inProject && slices.ContainsFunc(systemTrees, func(tree string) bool { return Within(path, tree) })
}
