package compose

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// uploadedAnnotation is a Namespace annotation that lists the directories outside the project's own
// that are sent as Secrets, so that no claim records them. Each line has the form of a
// SourceAnnotation.
const uploadedAnnotation = "compose.skein.dev/uploaded"

// A mountedDir is a local directory that a service mounts.
type mountedDir struct {
	path    string // absolute, without symbolic links
	claimed bool   // a claim stores it; otherwise it is read-only

	display, at string // unknown for the directories of other projects
}

// recordDirectories records the project's local directories in the manifest, and in the annotations
// of its Namespace.
func (c *converter) recordDirectories(annotations map[string]string) {
	var uploaded []string
	for _, m := range c.localMounts() {
		dir := mountedDir{path: resolveLinks(m.Source), display: c.displayPath(m.Source), at: m.at}
		if isFile(m.Source) || slices.ContainsFunc(c.out.directories, func(d mountedDir) bool { return d.path == dir.path }) {
			continue
		}

		_, dir.claimed = c.containingRoot(m.Source)
		c.out.directories = append(c.out.directories, dir)
		if !dir.claimed && !isWithin(m.Source, c.project.WorkingDir) {
			uploaded = append(uploaded, c.localSource(sourceDirectory, m.Source))
		}
	}

	if len(uploaded) > 0 {
		slices.Sort(uploaded)
		annotations[uploadedAnnotation] = strings.Join(uploaded, "\n")
	}
}

// isWithin reports whether name is dir or a path below it.
func isWithin(name, dir string) bool {
	rel, err := filepath.Rel(dir, name)
	return err == nil && filepath.IsLocal(rel)
}

// OtherProject describes another project in the cluster.
type OtherProject struct {
	Name        string
	Annotations map[string]string // of its Namespace
	Sources     []string          // the SourceAnnotation of each of its claims
}

// directories returns the project's local directories, as of the place that it was last applied
// from.
func (p OtherProject) directories() (dirs []mountedDir) {
	file := p.Annotations[FileAnnotation]
	if !filepath.IsAbs(file) {
		return nil // it came from standard input or a URL
	}

	add := func(sources []string, claimed bool) {
		for _, source := range sources {
			if root, ok := resolveSource(filepath.Dir(file), source); ok && !root.file {
				dirs = append(dirs, mountedDir{path: resolveLinks(root.path), claimed: claimed})
			}
		}
	}
	add(p.Sources, true)
	add(strings.Split(p.Annotations[uploadedAnnotation], "\n"), false)
	return dirs
}

// MountsDirectories reports whether a service mounts a local directory.
func (m *Manifest) MountsDirectories() bool { return len(m.directories) > 0 }

// Unshared returns a note for each local directory that Docker would share with another project,
// wholly or in part. Small directories that both only read do not count. Neither do those of a
// project from the same Compose file, such as a staging copy, which is meant to have its own data.
func (m *Manifest) Unshared(other OtherProject) (notes []Note) {
	if other.Name == m.Project || other.Annotations[FileAnnotation] == m.Source {
		return nil
	}

	theirs := other.directories()
	for _, own := range m.directories {
		overlaps := slices.ContainsFunc(theirs, func(d mountedDir) bool {
			return (own.claimed || d.claimed) && (isWithin(own.path, d.path) || isWithin(d.path, own.path))
		})
		if overlaps {
			notes = append(notes, Note{
				At:   own.at,
				Text: fmt.Sprintf("directory %s is not shared with project %s; each project has its own copy", own.display, other.Name),
				Hint: "to share a directory, put the services in one project, or use an NFS volume",
			})
		}
	}
	return notes
}
