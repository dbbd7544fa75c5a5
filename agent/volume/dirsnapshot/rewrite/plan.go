// Package rewrite makes the files of a directory equal to an earlier state of it.
//
// It keeps no record. After an interruption, the caller reads the directory again and applies a new [Plan].
// Names are resolved only relative to open directories, and no symbolic link is followed.
package rewrite

import (
	"errors"
	"iter"
	"maps"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// TempName is the name of a file that is about to replace another.
const TempName = clusterbackup.StagingPrefix + "revert"

// ErrChanged means that a file is no longer as Tree.Present describes it. That file has not been written.
var ErrChanged = errors.New("another program is changing it")

// A Tree is a directory with its present and desired files.
type Tree struct {
	// Root may be nil if Present is, but must be set before Apply.
	Root *os.File
	// IsFile means that Root is the parent of a single file, and stays as it is.
	IsFile bool

	Present, Target *replication.Baseline
	// Leaves reports whether a path stays as it is, with everything below it.
	Leaves func(path string) bool
	// Omitted has the paths that exist, and that Present lacks because they stay.
	Omitted []string
}

// A Change turns one path from Old into New. One of them may be nil.
type Change struct {
	Path     string
	Old, New *replication.File
	// inPlace means that a regular file keeps its inode. Only the blocks that differ are written.
	inPlace bool
}

// A Plan has the changes to a Tree.
type Plan struct {
	Tree
	Changes []Change // a directory precedes its contents
	// Blocked has the directories that should become files, but contain something that stays.
	Blocked []string

	freed int64 // by the deleted files
}

// Compare plans the changes. It fails if one of them is certain to fail.
func Compare(t Tree) (*Plan, error) {
	p := &Plan{Tree: t}
	occupied := map[string]bool{} // the directories that contain something that stays
	for _, name := range t.Omitted {
		for dir := parentOf(name); dir != "" && path.Base(name) != TempName; dir = parentOf(dir) {
			occupied[dir] = true
		}
	}

	changes := map[string]Change{}
	for old, desired := range t.Present.Diff(t.Target) {
		c := Change{Old: old, New: p.detached(desired)}
		c.Path = either(old, desired).Path
		switch {
		case c.Path == "" && t.IsFile, p.stays(c.Path):
		case occupied[c.Path] && !isDir(desired):
			if desired != nil {
				p.Blocked = append(p.Blocked, c.Path)
			}
		case desired != c.New && old != nil && old.Link == "" && isEqual(old, c.New):
		default:
			changes[c.Path] = c
		}
	}

	if err := p.examine(changes); err != nil {
		return nil, err
	}
	p.relink(changes)
	p.Changes = slices.SortedFunc(maps.Values(changes), func(a, b Change) int { return replication.ComparePaths(a.Path, b.Path) })
	return p, nil
}

func (p *Plan) stays(name string) bool {
	for ; name != ""; name = parentOf(name) {
		if p.Leaves(name) {
			return true
		}
	}
	return false
}

// detached returns a hard link as a file of its own if its first name is not written. f may be nil.
func (p *Plan) detached(f *replication.File) *replication.File {
	if f == nil || f.Link == "" {
		return f
	}
	if !p.stays(f.Link) && !slices.Contains(p.Blocked, f.Link) {
		return f
	}

	own := *f
	own.Link = ""
	return &own
}

// examine decides which files keep their inodes.
func (p *Plan) examine(changes map[string]Change) error {
	dirs := &dirCache{root: p.Root}
	defer dirs.close()

	for name, c := range changes {
		if c.Old == nil {
			continue
		}
		st, err := dirs.statx(name)
		if errors.Is(err, ErrChanged) { // Apply reports it
			continue
		}
		if err != nil {
			return err
		}
		if st.Attributes&(unix.STATX_ATTR_IMMUTABLE|unix.STATX_ATTR_APPEND) != 0 {
			return pathError("change", name, errors.New("it is immutable or append-only"))
		}

		// Another name of the inode may be outside the tree.
		isOnlyName := isRegular(c.Old) && st.Nlink == 1
		c.inPlace = isOnlyName && hasContent(c.New)
		changes[name] = c
		if isOnlyName && c.New == nil {
			p.freed += int64(st.Blocks) * 512
		}
	}
	return nil
}

// relink adds the hard links whose first name gets a new inode.
func (p *Plan) relink(changes map[string]Change) {
	for link := range p.Target.Links() {
		first, isChanged := changes[link.Link]
		_, isPlanned := changes[link.Path]
		if isChanged && !first.inPlace && !isPlanned && !p.stays(link.Path) && !slices.Contains(p.Blocked, link.Path) {
			changes[link.Path] = Change{Path: link.Path, Old: p.Present.File(link.Path), New: link}
		}
	}
}

// differing returns the numbers of the blocks of f that other lacks at the same place. other may be nil.
func differing(f, other *replication.File) iter.Seq[int] {
	common := 0
	if isRegular(other) && other.BlockSize() == f.BlockSize() {
		common = other.Blocks()
	}

	return func(yield func(int) bool) {
		for i := range f.Blocks() {
			if i < common && blockID(f, i) == blockID(other, i) {
				continue
			}
			if !yield(i) {
				return
			}
		}
	}
}

// blockID returns the zero ID for a block of zeros.
func blockID(f *replication.File, i int) blocks.ID {
	sum, _ := f.BlockSum(i)
	return sum
}

// written returns the numbers of the blocks of New that the change writes or clears.
func (c *Change) written() iter.Seq[int] {
	if c.inPlace {
		return differing(c.New, c.Old)
	}
	return differing(c.New, nil)
}

// Needed returns the blocks that Apply reads.
func (p *Plan) Needed() iter.Seq[blocks.ID] {
	return func(yield func(blocks.ID) bool) {
		for _, c := range p.Changes {
			if hasContent(c.New) && !yieldData(c.New, c.written(), yield) {
				return
			}
		}
	}
}

// Replaced returns the blocks that Apply deletes or overwrites.
func (p *Plan) Replaced() iter.Seq[blocks.ID] {
	return func(yield func(blocks.ID) bool) {
		for _, c := range p.Changes {
			if isRegular(c.Old) && !yieldData(c.Old, differing(c.Old, c.New), yield) {
				return
			}
		}
	}
}

func yieldData(f *replication.File, numbers iter.Seq[int], yield func(blocks.ID) bool) bool {
	for i := range numbers {
		if id := blockID(f, i); id != (blocks.ID{}) && !yield(id) {
			return false
		}
	}
	return true
}

// ReplacedBytes returns the size of the data that Apply deletes or overwrites.
func (p *Plan) ReplacedBytes() (bytes int64) {
	for _, c := range p.Changes {
		if hasContent(c.Old) {
			bytes += dataBytes(c.Old, differing(c.Old, c.New))
		}
	}
	return bytes
}

// dataBytes returns the size of some of a file's blocks, without those of zeros.
func dataBytes(f *replication.File, numbers iter.Seq[int]) (bytes int64) {
	for i := range numbers {
		if blockID(f, i) != (blocks.ID{}) {
			bytes += blockLength(f, i)
		}
	}
	return bytes
}

func blockLength(f *replication.File, i int) int64 {
	return min(f.BlockSize(), f.Size-int64(i)*f.BlockSize())
}

// Growth estimates the free space that Apply needs. copiesOnWrite means that overwriting takes space too.
func (p *Plan) Growth(copiesOnWrite bool) int64 {
	const overhead = 4 << 10 // for a new inode, and for the last block of its data

	var growth int64
	for _, c := range p.Changes {
		if c.Old == nil {
			growth += overhead
		}
		if !hasContent(c.New) {
			continue
		}

		written := dataBytes(c.New, c.written())
		growth += written
		if c.inPlace && !copiesOnWrite {
			growth -= min(written, dataBytes(c.Old, differing(c.Old, c.New)))
		}
	}
	return max(0, growth-p.freed)
}

func either(a, b *replication.File) *replication.File {
	if a != nil {
		return a
	}
	return b
}

func isDir(f *replication.File) bool { return f != nil && f.Mode&unix.S_IFMT == unix.S_IFDIR }

func isRegular(f *replication.File) bool { return f != nil && f.Mode&unix.S_IFMT == unix.S_IFREG }

// hasContent reports whether f is the first name of a regular file.
func hasContent(f *replication.File) bool { return isRegular(f) && f.Link == "" }

// isEqual compares the content and metadata of two files.
func isEqual(a, b *replication.File) bool {
	sameOwner := a.UID == b.UID && a.GID == b.GID
	sameKind := a.Mode == b.Mode && a.Size == b.Size && a.Target == b.Target && a.Device == b.Device
	if !sameOwner || !sameKind || !a.ModTime.Equal(b.ModTime) || !slices.Equal(a.Attrs, b.Attrs) {
		return false
	}
	for range differing(a, b) {
		return false
	}
	return true
}

func parentOf(name string) string {
	if dir := path.Dir(name); dir != "." {
		return dir
	}
	return ""
}
