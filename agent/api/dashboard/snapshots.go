package dashboard

import (
	"context"
	"io/fs"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/internal/project/releaseplan"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// listingMaxAge is how long a page reuses a listing. A snapshot never changes.
const listingMaxAge = 24 * time.Hour

// The file types in SnapshotEntry.Mode.
const (
	typeMask      = 0o170000
	typeDirectory = 0o040000
	typeRegular   = 0o100000
	typeLink      = 0o120000
)

type snapshotList struct {
	Items   []snapshotRow
	Notices []string
}

type snapshotRow struct {
	*skeinv1.VolumeSnapshotInfo
	Data  string // the claim or the host path
	Link  string // to its files; empty unless the caller may read them
	Taken time.Time
	Until time.Time // zero if it does not expire
}

func readFiles(namespace string) authz.Attributes {
	return authz.Action("create", "", "pods/exec").In(namespace, "")
}

// snapshotRow describes a snapshot of a claim or a host path.
func (s *server) snapshotRow(ctx context.Context, namespace, name, label string, info *skeinv1.VolumeSnapshotInfo) snapshotRow {
	row := snapshotRow{VolumeSnapshotInfo: info, Data: label, Taken: unixTime(info.GetAt()), Until: unixTime(info.GetExpires()).UTC()}
	if !info.GetUnavailable() && s.Backend.Allowed(ctx, readFiles(namespace)) {
		row.Link = snapshotFile{Namespace: namespace, Data: name, Snapshot: info.GetName()}.link("snapshot")
	}
	return row
}

// projectSnapshots returns the snapshots of a project's volumes and host paths, newest first, or nil. volumes
// may be nil.
func (s *server) projectSnapshots(ctx context.Context, namespace string, volumes *volumeList) (*snapshotList, error) {
	state, err := object.DirectoriesOf(s.store(), namespace)
	if err != nil {
		return nil, err
	}

	out := &snapshotList{Notices: releaseplan.DirectoryWarnings(backend.DirectoryProblems(state.Unsaved))}
	if volumes != nil {
		out.Items = slices.Clone(volumes.Snapshots.Items)
	}
	if s.Backend.Allowed(ctx, authz.Action("list", "", backend.ClaimSnapshots).In(namespace, "")) {
		for _, snapshot := range state.Ready() {
			out.Items = append(out.Items, s.hostPathRows(ctx, namespace, &snapshot)...)
		}
	}

	if len(out.Items)+len(out.Notices) == 0 {
		return nil, nil
	}
	slices.SortStableFunc(out.Items, func(a, b snapshotRow) int { return b.Taken.Compare(a.Taken) })
	return out, nil
}

func (s *server) hostPathRows(ctx context.Context, namespace string, snapshot *directory.Snapshot) (rows []snapshotRow) {
	listed := map[string]bool{}
	for _, m := range snapshot.Members {
		if !directory.IsHostPath(m.Name) || m.Quiet || listed[m.Name] {
			continue
		}

		listed[m.Name] = true
		info := s.Directories.Describe(snapshot, snapshot.Named(m.Name))
		rows = append(rows, s.snapshotRow(ctx, namespace, m.Name, releaseplan.Quote(m.Label), info))
	}
	return rows
}

// A snapshotFile is a file or a directory in a snapshot. Its Path may be any bytes.
type snapshotFile struct {
	Namespace, Data, Snapshot, Path string
}

func snapshotFileIn(query url.Values) snapshotFile {
	return snapshotFile{
		Namespace: backend.NamespaceOrDefault(query.Get("ns")), Data: strings.ToValidUTF8(query.Get("data"), "?"),
		Snapshot: strings.ToValidUTF8(query.Get("name"), "?"), Path: path.Join("/", query.Get("path"))[1:],
	}
}

func (f snapshotFile) link(page string) string {
	return link(page, "ns", f.Namespace, "data", f.Data, "name", f.Snapshot, "path", f.Path)
}

func (f snapshotFile) child(name string) snapshotFile {
	f.Path = path.Join(f.Path, name)
	return f
}

func (f snapshotFile) request() *skeinv1.ReadSnapshotRequest {
	return &skeinv1.ReadSnapshotRequest{Namespace: f.Namespace, Claim: f.Data, Snapshot: f.Snapshot, RawPath: []byte(f.Path)}
}

type snapshotDetails struct {
	snapshotFile
	Parents []fileRow    // from the root to this directory
	Listing *fileListing // nil until it is known
}

type fileListing struct {
	Files     []fileRow
	Truncated bool
	Failure   *failure
}

type fileRow struct {
	Name     string // printable
	Open     string // the link to a directory
	Download string // the link to a regular file
	Kind     string // of another file
	Mode     string
	Size     int64
	Modified time.Time
}

// snapshotPage lists a directory in a snapshot.
func (s *server) snapshotPage(ctx context.Context, v *view) (any, error) {
	dir := snapshotFileIn(v.query)
	v.Namespace = dir.Namespace
	if err := s.Backend.Authorize(ctx, readFiles(dir.Namespace)); err != nil {
		return nil, err
	}
	v.Title = plainText(dir.Snapshot)

	parent := dir
	parent.Path = ""
	d := &snapshotDetails{snapshotFile: dir, Parents: []fileRow{{Name: releaseplan.Quote(dir.Data), Open: parent.link("snapshot")}}}
	for name := range strings.FieldsFuncSeq(dir.Path, func(r rune) bool { return r == '/' }) {
		parent = parent.child(name)
		d.Parents = append(d.Parents, fileRow{Name: releaseplan.Quote(name), Open: parent.link("snapshot")})
	}

	d.Listing = cached(v, "files", listingMaxAge, func() *fileListing { return s.listFiles(ctx, dir) })
	return d, nil
}

func (s *server) listFiles(ctx context.Context, dir snapshotFile) *fileListing {
	listing, err := s.snapshots.ListSnapshotFiles(ctx, dir.request())
	out := &fileListing{Truncated: listing.GetTruncated(), Failure: s.failure(ctx, err)}

	for _, entry := range listing.GetEntries() {
		name := string(entry.GetName())
		row := fileRow{
			Name: releaseplan.Quote(name), Mode: fs.FileMode(entry.GetMode()).Perm().String()[1:],
			Size: entry.GetSize(), Modified: time.Unix(entry.GetModified(), 0).UTC(),
		}

		switch entry.GetMode() & typeMask {
		case typeDirectory:
			row.Open = dir.child(name).link("snapshot")
		case typeRegular:
			row.Download = dir.child(name).link("download")
		case typeLink:
			row.Kind = "symbolic link"
		default:
			row.Kind = "special file"
		}
		out.Files = append(out.Files, row)
	}
	return out
}
