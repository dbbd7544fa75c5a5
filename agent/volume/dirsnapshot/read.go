package dirsnapshot

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/dirsnapshot/packs"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// maxListed limits the entries of a listing.
const maxListed = 10_000

// A notFoundError is an fs.ErrNotExist with a text for users.
type notFoundError string

func (e notFoundError) Error() string { return string(e) }

func (notFoundError) Unwrap() error { return fs.ErrNotExist }

// A view shows one directory of a snapshot, including the other members that are inside it.
type view struct {
	*Service
	main   *member
	layers []*layer // an outer one precedes those inside it
}

// A layer is an index whose files a view shows below a path.
type layer struct {
	path    string // of its root, or of its only file
	member  *member
	stream  packs.Stream
	isLater bool

	store *packs.Store // nil until it is opened
	index *replication.Baseline
}

func (s *Service) openView(p *skeinv1.DirectorySnapshotPath) (*view, error) {
	taken := s.records.read().snapshot(p.GetSnapshot())
	m := taken.member(p.GetDirectory())
	if !m.isSaved() {
		return nil, notFoundError("the node does not have that snapshot of " + p.GetDirectory())
	}

	v := &view{Service: s, main: m, layers: []*layer{{member: m, stream: m.Index}}}
	if m.IsFile {
		v.layers[0].path = path.Base(m.Name)
	}
	for _, other := range taken.Members {
		rest, isInside := strings.CutPrefix(other.Path, m.Path+"/")
		isNew := !slices.ContainsFunc(v.layers, func(l *layer) bool { return l.path == rest })
		if isInside && isNew && other.isSaved() && other.Volume == "" {
			v.layers = append(v.layers, &layer{path: rest, member: other, stream: other.Index})
		}
	}
	for i, stream := range m.Later {
		v.layers = append(v.layers, &layer{path: clusterbackup.StagingPrefix + strconv.Itoa(i+1), member: m, stream: stream, isLater: true})
	}
	slices.SortStableFunc(v.layers, func(a, b *layer) int { return cmp.Compare(len(a.path), len(b.path)) })
	return v, nil
}

func (v *view) close() {
	for _, l := range v.layers {
		if l.store != nil {
			l.store.Close()
		}
	}
}

// explain has Run verify a layer that is damaged.
func (v *view) explain(l *layer, err error) error {
	if errors.Is(err, packs.ErrDamaged) {
		return errors.Join(err, v.suspect(l.member.Tree))
	}
	return err
}

// walk calls visit for the files of a layer at or below a path. Their paths are those of the view.
func (v *view) walk(l *layer, name string, visit func(*replication.File) error) (err error) {
	inner, isInLayer := relative(name, l.path)
	if _, contains := relative(l.path, name); !isInLayer && !contains {
		return nil
	}
	if l.store == nil {
		if l.store, err = v.openPacks(l.member.Tree); err != nil {
			return err
		}
		if l.index, err = readIndex(l.store, l.stream, nil); err != nil {
			return v.explain(l, err)
		}
	}

	top := ""
	if l.member.IsFile {
		top = path.Base(l.member.Path)
	}
	for f := range l.index.Subtree(path.Join(top, inner)) {
		rest, _ := relative(f.Path, top)
		f.Path = path.Join(l.path, rest)
		if f.Link != "" {
			f.Link = path.Join(l.path, f.Link)
		}
		if err := visit(f); err != nil {
			return v.explain(l, err)
		}
	}
	return nil
}

// relative returns a path relative to dir, if it is at or below that.
func relative(name, dir string) (rest string, isWithin bool) {
	if dir == "" {
		return name, true
	}
	if rest, isBelow := strings.CutPrefix(name, dir+"/"); isBelow {
		return rest, true
	}
	return "", name == dir
}

func cleanPath(p *skeinv1.DirectorySnapshotPath) string {
	return path.Clean("/" + string(p.GetPath()))[1:]
}

func notFound(name string) error { return notFoundError(disk.QuotePath("/"+name) + " does not exist") }

func isDir(f *replication.File) bool { return f.Mode&unix.S_IFMT == unix.S_IFDIR }

// List returns the entries of a directory in a snapshot. A path that is a single file has that one entry.
func (s *Service) List(ctx context.Context, p *skeinv1.DirectorySnapshotPath) (*skeinv1.SnapshotListing, error) {
	v, err := s.openView(p)
	if err != nil {
		return nil, err
	}
	defer v.close()

	name := cleanPath(p)
	exists := name == ""
	listing := &skeinv1.SnapshotListing{}
	add := func(f *replication.File) error {
		rest, _ := relative(f.Path, name)
		exists = exists || rest == ""
		if rest == "" && !isDir(f) {
			return fmt.Errorf("%s is not a directory", disk.QuotePath("/"+name))
		}
		if rest != "" && !strings.Contains(rest, "/") {
			listing.Entries = append(listing.Entries, &skeinv1.SnapshotEntry{Name: []byte(rest), Mode: f.Mode, Size: f.Size, Modified: f.ModTime.Unix()})
		}
		return ctx.Err()
	}

	for _, l := range v.layers {
		if rest, isBelow := relative(l.path, name); isBelow && strings.Contains(rest, "/") {
			continue
		}
		if err := v.walk(l, name, add); err != nil {
			return nil, err
		}
	}
	if !exists {
		return nil, notFound(name)
	}

	slices.SortFunc(listing.Entries, func(a, b *skeinv1.SnapshotEntry) int { return slices.Compare(a.GetName(), b.GetName()) })
	listing.Truncated = len(listing.Entries) > maxListed
	listing.Entries = listing.Entries[:min(len(listing.Entries), maxListed)]
	return listing, nil
}

// Read writes a file or a directory of a snapshot as a tar archive, whose names start with the last element
// of the path.
func (s *Service) Read(ctx context.Context, p *skeinv1.DirectorySnapshotPath, archive io.Writer) (notices []string, _ error) {
	v, err := s.openView(p)
	if err != nil {
		return nil, err
	}
	defer v.close()

	name := cleanPath(p)
	if name == "" && v.main.IsFile {
		name = path.Base(v.main.Name)
	}
	w := &packer{ctx: ctx, out: tar.NewWriter(archive), raw: archive, top: name, dirs: map[string]bool{}, linked: map[string]string{}}
	for _, l := range v.layers {
		if l.isLater && name == "" {
			w.notice("/" + l.path + ": it has files that were written during the revert; copy it by its name")
			continue
		}
		if err := v.walk(l, name, func(f *replication.File) error { return w.add(l.store, f) }); err != nil {
			return nil, err
		}
	}

	if !w.found {
		return nil, notFound(name)
	}
	return w.notices, w.out.Close()
}
