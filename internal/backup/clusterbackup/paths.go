package clusterbackup

import (
	"cmp"
	"slices"
	"strings"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// PathMember is the name of the only member in the archive of a host path.
const PathMember = "path"

// StagingPrefix starts the name of a directory in which a restore writes a host path. Backups skip it.
const StagingPrefix = ".skein-restore-"

// A SavedPath describes a file or directory of a node. Its part is the tar file of a group whose only
// member is PathMember. A directory's contents are under data/, and a single file is data/BASENAME.
//
// A path is on one file system. No two saved paths share a file, but one can be below another, whose
// Skipped then lists it.
type SavedPath struct {
	Node string `json:"node"`
	Path string `json:"path"` // absolute, clean and without symbolic links
	File bool   `json:"file,omitempty"`
	// Bytes is the total size of the files, without holes.
	Bytes int64 `json:"bytes"`
	// MountPoint is where the file system with the path was mounted. It is "/" for the root disk.
	MountPoint string `json:"mountPoint"`

	// Parents describes the directories above Path, from the top, without the root.
	Parents []Directory `json:"parents,omitempty"`

	Uses []PathUse `json:"uses"`

	// Exclude has the patterns of the files that were left out; see package exclude.
	Exclude []string `json:"exclude,omitempty"`
	// Skipped has the other absolute paths below Path that were left out, such as mount points and
	// destinations of backups. They are bytes, because they need not be UTF-8.
	Skipped [][]byte `json:"skipped,omitempty"`
}

// A Directory has the owner and the permissions of a directory.
type Directory struct {
	UID  uint32 `json:"uid"`
	GID  uint32 `json:"gid"`
	Mode uint32 `json:"mode"`
	// AccessACL and DefaultACL are the values of the extended attributes with the POSIX ACLs.
	AccessACL  []byte `json:"accessACL,omitempty"`
	DefaultACL []byte `json:"defaultACL,omitempty"`
}

// A Link is a symbolic link through which a project reaches a path. No saved path contains it.
type Link struct {
	Path string `json:"path"` // absolute, and without other links
	// Target is absolute, or relative to the link's directory. It passes no other link.
	Target string `json:"target"`
	// Rest has the elements of the project's path between this link and the next, or the end.
	Rest    string      `json:"rest,omitempty"`
	UID     uint32      `json:"uid"`
	GID     uint32      `json:"gid"`
	Parents []Directory `json:"parents,omitempty"` // as in SavedPath
}

// A PathUse is a reason to save a path: a project mounts it, or was read from it.
type PathUse struct {
	Namespace string `json:"namespace"`
	// Path is absolute. It leads to the saved path, or below or above it.
	Path     string `json:"path"`
	Name     string `json:"name"` // as the user would write Path in the Compose file, such as ./data
	ReadOnly bool   `json:"readOnly,omitempty"`
	Source   bool   `json:"source,omitempty"` // the project was read from the file, and does not mount it

	// RealPath is where Path leads, if it passes Links.
	RealPath string `json:"realPath,omitempty"`
	Links    []Link `json:"links,omitempty"`
}

// Resolved returns Path without symbolic links.
func (u *PathUse) Resolved() string { return cmp.Or(u.RealPath, u.Path) }

// NameIn returns the project's name for the part of a saved path that it uses.
func (u *PathUse) NameIn(saved string) string {
	if rest, isBelow := strings.CutPrefix(saved, u.Resolved()+"/"); isBelow {
		return u.Path + "/" + rest
	}
	return u.Path
}

// Namespaces returns the sorted namespaces that use the path.
func (p *SavedPath) Namespaces() []string { return namespacesOf(p.Uses) }

// Namespaces returns the sorted namespaces that use the path.
func (p *UnsavedPath) Namespaces() []string { return namespacesOf(p.Uses) }

func namespacesOf(uses []PathUse) (names []string) {
	for _, use := range uses {
		names = append(names, use.Namespace)
	}
	return sortedSet(names)
}

// IsBelow reports whether the path is inside another one, which then lacks its files.
func (p *SavedPath) IsBelow(outer *SavedPath) bool {
	return p.Node == outer.Node && strings.HasPrefix(p.Path, outer.Path+"/")
}

// String names the path and its node.
func (p *SavedPath) String() string { return p.Path + " on " + p.Node }

// An UnsavedPath is a host path that a backup lacks.
type UnsavedPath struct {
	Node   string    `json:"node"`
	Path   string    `json:"path"`
	Uses   []PathUse `json:"uses"`
	Reason string    `json:"reason"`
	Hint   string    `json:"hint,omitempty"`
	// Undecided means that the path is left out for its size, until the user includes or excludes it.
	Undecided bool `json:"undecided,omitempty"`
	// Network means that the path is left out because it is on a network file system.
	Network bool `json:"network,omitempty"`
}

// String names the path and its node.
func (p *UnsavedPath) String() string { return p.Path + " on " + p.Node }

// Paths returns the host paths that the backup has.
func (c *Contents) Paths() (paths []*SavedPath) {
	for _, part := range c.Of(HostPath) {
		paths = append(paths, part.Path)
	}
	return paths
}

// UnfrozenPaths names the host paths that were read while their Pods could change them.
func (c *Contents) UnfrozenPaths() (names []string) {
	for _, part := range c.Of(HostPath) {
		if part.Unfrozen {
			names = append(names, part.Path.String())
		}
	}
	return names
}

// HashPath returns the form in which the record lists a host path. It has the form of HashClaim.
func (r *Record) HashPath(node, path string) string {
	return r.hash("") + "/" + r.hash(node+":"+path)
}

// hashPaths returns the lists for Record.Paths and Record.MissingPaths.
func (r *Record) hashPaths(c *Contents) (saved, missing []string) {
	for _, p := range c.Paths() {
		saved = append(saved, r.HashPath(p.Node, p.Path))
		for _, use := range p.Uses {
			if strings.HasPrefix(use.Resolved()+"/", p.Path+"/") { // a later backup may lack only this one, or its link
				saved = append(saved, r.HashPath(p.Node, use.Resolved()), r.HashPath(p.Node, use.Path))
			}
		}
	}
	for _, p := range c.MissingPaths {
		missing = append(missing, r.HashPath(p.Node, p.Path))
	}
	return sortedSet(saved), sortedSet(missing)
}

// describesPaths reports whether exactly the parts of kind HostPath have a SavedPath.
func (c *Contents) describesPaths() bool {
	return !slices.ContainsFunc(c.Parts, func(p Part) bool { return (p.Kind == HostPath) != (p.Path != nil) })
}

func directoriesOf(list []*skeinv1.HostDirectory) (dirs []Directory) {
	for _, m := range list {
		dirs = append(dirs, Directory{UID: m.GetUid(), GID: m.GetGid(), Mode: m.GetMode(), AccessACL: m.GetAccessAcl(), DefaultACL: m.GetDefaultAcl()})
	}
	return dirs
}

func linksOf(list []*skeinv1.HostLink) (links []Link) {
	for _, m := range list {
		links = append(links, Link{
			Path: m.GetPath(), Target: m.GetTarget(), Rest: m.GetRest(), UID: m.GetUid(), GID: m.GetGid(), Parents: directoriesOf(m.GetParents()),
		})
	}
	return links
}

func savedPathOf(m *skeinv1.SavedHostPath) *SavedPath {
	return &SavedPath{
		Node: m.GetNode(), Path: m.GetPath(), File: m.GetFile(), Bytes: m.GetBytes(), MountPoint: m.GetMountPoint(),
		Parents: directoriesOf(m.GetParents()), Uses: usesOf(m.GetUses()), Exclude: m.GetExclude(), Skipped: m.GetSkipped(),
	}
}

func unsavedPathOf(m *skeinv1.UnsavedHostPath) UnsavedPath {
	return UnsavedPath{
		Node: m.GetNode(), Path: m.GetPath(), Uses: usesOf(m.GetUses()), Reason: m.GetReason(), Hint: m.GetHint(), Undecided: m.GetUndecided(),
		Network: m.GetNetwork(),
	}
}

func instantOf(m *skeinv1.ProjectInstant) Instant {
	instant := Instant{Namespace: m.GetNamespace(), Pause: time.Duration(m.GetPauseMs()) * time.Millisecond, Split: m.GetSplit(), Busy: m.GetBusy()}
	if next := m.GetNextLongPauseUnix(); next != 0 {
		instant.NextLongPause = time.Unix(next, 0).UTC()
	}
	return instant
}

func usesOf(list []*skeinv1.HostPathUse) (uses []PathUse) {
	for _, m := range list {
		uses = append(uses, PathUse{
			Namespace: m.GetNamespace(), Path: m.GetPath(), Name: m.GetName(), ReadOnly: m.GetReadOnly(), Source: m.GetSource(),
			RealPath: m.GetRealPath(), Links: linksOf(m.GetLinks()),
		})
	}
	return uses
}
