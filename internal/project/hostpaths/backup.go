package hostpaths

import "slices"

// These annotations of a Namespace list paths, as AnnotationRequired does.
const (
	// AnnotationSources lists the files from which a project in place was read. A relative path is in the
	// project's directory.
	AnnotationSources = "compose.skein.dev/source-files"
	// AnnotationIncluded and AnnotationExcluded list the host paths whose mounts set x-skein.backup.
	AnnotationIncluded = "compose.skein.dev/backup-included"
	AnnotationExcluded = "compose.skein.dev/backup-excluded"
	// AnnotationProfilePaths lists the host paths that the services with a profile mount in place.
	AnnotationProfilePaths = "compose.skein.dev/profile-host-paths"
)

// NamespaceAnnotations lists the annotations of this package that the Compose converter sets on a Namespace.
func NamespaceAnnotations() []string {
	return []string{AnnotationRequired, AnnotationSources, AnnotationIncluded, AnnotationExcluded, AnnotationProfilePaths}
}

// UsualSources returns the files from which Compose reads a project by default. Backups look for them
// whether or not AnnotationSources lists them.
func UsualSources() []string {
	return []string{
		".env", "compose.yaml", "compose.yml", "compose.override.yaml", "compose.override.yml",
		"docker-compose.yaml", "docker-compose.yml", "docker-compose.override.yaml", "docker-compose.override.yml",
	}
}

// Sources returns the paths in the AnnotationSources of a Namespace.
func Sources(annotations map[string]string) []string {
	return parseList(annotations[AnnotationSources])
}

// ProfilePaths returns the paths in the AnnotationProfilePaths of a Namespace.
func ProfilePaths(annotations map[string]string) []string {
	return parseList(annotations[AnnotationProfilePaths])
}

// BackupChoice returns whether a project's Compose file includes a path in backups, or nil if it does not
// state that.
func BackupChoice(annotations map[string]string, path string) *bool {
	switch {
	case slices.Contains(parseList(annotations[AnnotationIncluded]), path):
		return new(true)
	case slices.Contains(parseList(annotations[AnnotationExcluded]), path):
		return new(false)
	}
	return nil
}
