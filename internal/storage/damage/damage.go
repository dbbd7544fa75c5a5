// Package damage describes what uses the blocks of a mirrored volume that do not match their
// checksums, and that no other copy can replace.
package damage

import (
	"path"
	"slices"
	"strconv"
	"strings"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// MaxFiles is the number of files that a Report names.
const MaxFiles = 32

// A Report attributes damaged blocks to their users. Its slice is replaced, never modified.
type Report struct {
	// Files are sorted by path. Only callers that may read the volume may see them.
	Files    []File `json:"files,omitempty"`
	Metadata bool   `json:"metadata,omitempty"` // directories, or the file system's own blocks
	// Unnamed is true if Files may be incomplete, because there are too many or the search has failed.
	Unnamed bool `json:"unnamed,omitempty"`
	Unused  bool `json:"unused,omitempty"` // free blocks
}

// A File is a regular file with a damaged block.
type File struct {
	Path string `json:"path"` // relative to the volume's root; see CleanPath
	UID  uint32 `json:"uid,omitempty"`
	GID  uint32 `json:"gid,omitempty"`
	// Changed is when the file or its attributes last changed, in Unix seconds. Programs cannot set it.
	Changed int64 `json:"changed,omitempty"`
}

// An Error reports that an archive is complete, but has damaged files.
type Error struct{ Report Report }

func (e *Error) Error() string { return "it has " + e.Report.Detail() }

// Hint returns the advice for a command that fails because a claim has damaged data.
func Hint(namespace, claim string) string {
	return `run "skein volume describe ` + claim + " -n " + namespace + `" to see how to restore the data`
}

// CleanPath returns the form of a path in a File, which must be valid UTF-8 to be encoded.
func CleanPath(name string) string { return strings.ToValidUTF8(name, "\uFFFD") }

// AffectsData reports whether any of the blocks may be in use.
func (r Report) AffectsData() bool { return len(r.Files) > 0 || r.Metadata || r.Unnamed }

// Within returns the Report without the files that are neither at nor below a path. The path is relative
// to the volume's root, even if it starts with a slash.
func (r Report) Within(dir string) Report {
	prefix := strings.TrimSuffix(path.Clean("/"+CleanPath(dir)), "/") + "/"
	r.Files = slices.DeleteFunc(slices.Clone(r.Files), func(f File) bool { return !strings.HasPrefix("/"+f.Path+"/", prefix) })
	return r
}

// Equal reports whether two Reports are the same.
func (r Report) Equal(other Report) bool {
	sameFlags := r.Metadata == other.Metadata && r.Unnamed == other.Unnamed && r.Unused == other.Unused
	return sameFlags && slices.Equal(r.Files, other.Files)
}

// The Items that are not files. No File's path starts with a slash.
const (
	ItemMetadata = "/metadata"
	ItemUnnamed  = "/unnamed"
)

// Items returns the paths of the files, and the constants for any other damage in use. Retention keeps
// the last backup without each item.
func (r Report) Items() []string {
	var items []string
	for _, f := range r.Files {
		items = append(items, f.Path)
	}
	if r.Metadata {
		items = append(items, ItemMetadata)
	}
	if r.Unnamed {
		items = append(items, ItemUnnamed)
	}
	return items
}

// Summary describes the blocks that are in use without naming a file, as in "2 damaged files".
func (r Report) Summary() string {
	var parts []string
	switch len(r.Files) {
	case 0:
	case 1:
		parts = append(parts, "1 damaged file")
	default:
		parts = append(parts, strconv.Itoa(len(r.Files))+" damaged files")
	}

	if r.Metadata {
		parts = append(parts, "damaged file system metadata")
	}
	if r.Unnamed {
		parts = append(parts, "damaged blocks whose files are unknown")
	}
	return strings.Join(parts, " and ")
}

// Detail is like Summary, but also names the files.
func (r Report) Detail() string {
	if len(r.Files) == 0 {
		return r.Summary()
	}

	names := make([]string, len(r.Files))
	for i, f := range r.Files {
		names[i] = strconv.Quote(f.Path)
	}
	return r.Summary() + ": " + strings.Join(names, ", ")
}

// Message converts the Report for the API. The zero Report becomes nil.
func (r Report) Message() *skeinv1.DamageReport {
	if r.Equal(Report{}) {
		return nil
	}

	out := &skeinv1.DamageReport{Metadata: r.Metadata, Unnamed: r.Unnamed, Unused: r.Unused}
	for _, f := range r.Files {
		out.Files = append(out.Files, &skeinv1.DamagedFile{Path: f.Path, Uid: f.UID, Gid: f.GID, Changed: f.Changed})
	}
	return out
}

// ReportOf is the inverse of [Report.Message].
func ReportOf(m *skeinv1.DamageReport) Report {
	out := Report{Metadata: m.GetMetadata(), Unnamed: m.GetUnnamed(), Unused: m.GetUnused()}
	for _, f := range m.GetFiles() {
		out.Files = append(out.Files, File{Path: f.GetPath(), UID: f.GetUid(), GID: f.GetGid(), Changed: f.GetChanged()})
	}
	return out
}
