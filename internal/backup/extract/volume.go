// Package extract copies one path of a volume from a cluster backup to a local directory. It needs
// no cluster, and builds for every platform of the CLI.
package extract

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	"github.com/skein-dev/skein/internal/backup/pathindex"
	"github.com/skein-dev/skein/internal/backup/tarcopy"
)

// dataDir is the directory of a volume archive that has the files.
const dataDir = "data/"

// maxListed limits the names in a NotFoundError.
const maxListed = 20

// A Volume is the data of one claim in a backup. Its paths are relative to the volume's root, which
// is "".
type Volume struct {
	backup *clusterbackup.Backup
	part   clusterbackup.Part
	claim  string
	index  *pathindex.Volume // nil if the part has none
}

// Open returns the volume of a claim, which must be in the part. ctx also applies to the reads of
// Extract.
func Open(ctx context.Context, b *clusterbackup.Backup, part clusterbackup.Part, claim string) (*Volume, error) {
	index, err := b.OpenIndex(ctx, part, claim)
	if err != nil && !errors.Is(err, pathindex.ErrNoIndex) {
		return nil, err
	}
	return &Volume{backup: b, part: part, claim: claim, index: index}, nil
}

// Indexed reports whether a path can be read on its own. Otherwise, Extract reads the whole part.
func (v *Volume) Indexed() bool { return v.index != nil }

// An entry is a file of a volume.
type entry struct {
	*tar.Header
	path string
	data *tarcopy.Reader
}

// A NotFoundError reports a path that the volume does not have.
type NotFoundError struct {
	Path string
	// Parent is the longest parent of Path that exists.
	Parent string
	IsDir  bool
	Link   string // the target, if Parent is a symbolic link
	// Names are the first names in Parent. More means that it has others.
	Names []string
	More  bool
}

func (e *NotFoundError) Error() string { return fmt.Sprintf("the volume has no file %q", e.Path) }

// setParent records a parent of the path. A longer parent replaces a shorter one.
func (e *NotFoundError) setParent(parent entry) {
	*e = NotFoundError{Path: e.Path, Parent: parent.path, IsDir: parent.Typeflag == tar.TypeDir}
	if parent.Typeflag == tar.TypeSymlink {
		e.Link = parent.Linkname
	}
}

func (e *NotFoundError) addName(name string) {
	if len(e.Names) == maxListed {
		e.More = true
		return
	}
	e.Names = append(e.Names, name)
}

// split returns the directory and the name of a path.
func split(path string) (dir, name string) {
	i := strings.LastIndexByte(path, '/')
	return path[:max(i, 0)], path[i+1:]
}

// walkTree calls visit for a path and everything below it. The entries are verified only if walkTree
// returns nil.
func (v *Volume) walkTree(ctx context.Context, path string, visit func(entry) error) error {
	if v.index == nil {
		return v.scanTree(ctx, path, visit)
	}

	entries, err := v.index.Tree(path)
	switch {
	case err != nil:
		return v.explain(err)
	case len(entries) == 0:
		return v.notFound(path)
	}
	return v.readIndexed(entries, visit)
}

// walkFiles is like walkTree, but visits exactly those of the paths that exist.
func (v *Volume) walkFiles(ctx context.Context, paths []string, visit func(entry) error) error {
	if v.index == nil {
		paths = slices.Sorted(slices.Values(paths))
		return v.scan(ctx, func(e entry) error {
			if _, ok := slices.BinarySearch(paths, e.path); !ok {
				return nil
			}
			return visit(e)
		})
	}

	entries, err := v.index.Find(paths)
	if err != nil {
		return v.explain(err)
	}
	return v.readIndexed(entries, visit)
}

// Has reports whether a path exists. The volume must be indexed.
func (v *Volume) Has(path string) (bool, error) {
	entries, err := v.index.Find([]string{path})
	if err != nil {
		return false, v.explain(err)
	}
	return len(entries) > 0, nil
}

// OnlyFile returns the name of the file in the archive of a host path that is a single file.
func (v *Volume) OnlyFile() (string, error) {
	if v.index == nil {
		return "", v.damaged(pathindex.ErrNoIndex)
	}
	names, err := v.index.Names("", 2)
	if err != nil {
		return "", v.explain(err)
	}
	if len(names) != 1 {
		return "", v.damaged(errors.New("it should have one file"))
	}
	return names[0], nil
}

// notFound returns the error for a path that the index lacks.
func (v *Volume) notFound(path string) error {
	var parents []string
	for dir := path; dir != ""; {
		dir, _ = split(dir)
		parents = append(parents, dir)
	}
	existing, err := v.index.Find(parents)
	if err != nil {
		return v.explain(err)
	}

	missing := &NotFoundError{Path: path}
	err = v.readIndexed(existing[max(len(existing)-1, 0):], func(parent entry) error {
		missing.setParent(parent)
		return nil
	})
	if err != nil {
		return err
	}

	names, err := v.index.Names(missing.Parent, maxListed+1)
	if err != nil {
		return v.explain(err)
	}
	for _, name := range names {
		missing.addName(name)
	}
	return missing
}

func (v *Volume) readIndexed(entries []pathindex.Entry, visit func(entry) error) error {
	r, err := v.index.Read(entries)
	if err != nil {
		return err
	}
	defer r.Close()

	stored := &source{r: r}
	var plain io.Reader = stored
	if v.index.Framed {
		plain = grouparchive.Unframe(stored)
	}
	err = v.readEntries(stored, plain, func(e entry) error {
		if len(entries) == 0 || entries[0].Path != e.path {
			return v.damaged(pathindex.ErrInvalid)
		}
		entries = entries[1:]
		return visit(e)
	})
	if err == nil && len(entries) > 0 {
		return v.damaged(pathindex.ErrInvalid)
	}
	return err
}

// scanTree is walkTree without an index.
func (v *Volume) scanTree(ctx context.Context, path string, visit func(entry) error) error {
	missing := &NotFoundError{Path: path}
	found := false
	err := v.scan(ctx, func(e entry) error {
		switch dir, name := split(e.path); {
		case pathindex.Within(e.path, path):
			found = true
			return visit(e)
		case pathindex.Within(path, e.path):
			missing.setParent(e)
		case dir == missing.Parent:
			missing.addName(name)
		}
		return nil
	})
	if err == nil && !found {
		return missing
	}
	return err
}

// scan reads the whole part, and calls visit for every file of the volume.
func (v *Volume) scan(ctx context.Context, visit func(entry) error) error {
	r, err := v.backup.Read(ctx, v.part)
	if err != nil {
		return err
	}
	defer r.Close()

	stored := &source{r: r}
	plain, err := v.openMember(stored)
	if err != nil {
		return stored.errOr(v.damaged(err))
	}
	defer plain.Close()
	return v.readEntries(stored, plain, visit)
}

// openMember returns the decompressed archive of the claim.
func (v *Volume) openMember(part io.Reader) (*zstd.Decoder, error) {
	group, err := grouparchive.NewReader(part)
	if err != nil {
		return nil, err
	}
	member, ok := group.Find(v.claim)
	if !ok {
		return nil, fmt.Errorf("it has no archive of claim %s", v.claim)
	}
	archive, err := group.Open(member)
	if err != nil {
		return nil, err
	}
	// With a concurrency of 1, the decoder reads only during its own Read.
	return zstd.NewReader(archive, zstd.WithDecoderConcurrency(1))
}

// readEntries calls visit for the files in plain, which is decoded from stored. It then reads stored
// to its end, which verifies it.
func (v *Volume) readEntries(stored *source, plain io.Reader, visit func(entry) error) error {
	in := tarcopy.NewReader(bufio.NewReaderSize(plain, 64<<10))
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			_, err := io.Copy(io.Discard, stored)
			return err
		}
		if err != nil {
			return stored.errOr(v.damaged(err))
		}

		if !strings.HasPrefix(h.Name, dataDir) {
			continue // the metadata and the checksums
		}
		path, err := volumePath(h.Name)
		if err != nil {
			return stored.errOr(v.damaged(err))
		}
		if err := visit(entry{Header: h, path: path, data: in}); err != nil {
			return stored.errOr(err)
		}
	}
}

// volumePath returns the path for a name in the archive. Unlike fs.ValidPath, it accepts names that
// are not UTF-8.
func volumePath(name string) (string, error) {
	if name == dataDir {
		return "", nil
	}

	path, ok := strings.CutPrefix(strings.TrimSuffix(name, "/"), dataDir)
	for element := range strings.SplitSeq(path, "/") {
		if !ok || element == "" || element == "." || element == ".." || strings.Contains(element, "\x00") {
			return "", fmt.Errorf("invalid file name %.200q", name)
		}
	}
	return path, nil
}

func (v *Volume) damaged(cause error) error {
	return &clusterbackup.DamagedError{ID: v.backup.Record.ID, Reason: fmt.Sprintf("%s: %v", v.part.File, cause)}
}

// explain reports an invalid index as damage, and returns other errors unchanged.
func (v *Volume) explain(err error) error {
	if errors.Is(err, pathindex.ErrInvalid) {
		return v.damaged(err)
	}
	return err
}

// A source remembers why the backup could not be read, because the decoders on top of it replace
// that error with their own.
type source struct {
	r   io.Reader
	err error
}

func (s *source) Read(b []byte) (int, error) {
	if s.err != nil {
		return 0, s.err
	}

	n, err := s.r.Read(b)
	if err != io.EOF { // a failure of the store may wrap io.EOF
		s.err = err
	}
	return n, err
}

// errOr returns the source's error if it has failed, and err otherwise.
func (s *source) errOr(err error) error {
	if s.err != nil {
		return s.err
	}
	return err
}
