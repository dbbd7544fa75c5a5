package archive

import (
	"archive/tar"
	"cmp"
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/runtime/disk"
)

const (
	// holeBudget is how many bytes of holes are hashed as zeros in one archive, so that sha256sum
	// can check moderately sparse files. If the holes exceed the budget, the files with the largest
	// holes get a sparseChecksum instead.
	holeBudget = 512 << 20
	// minSparseSize is the size below which a file's holes are not counted against holeBudget.
	minSparseSize = 64 << 10
)

type inode struct{ dev, ino uint64 }

// plan holds the information about a volume that is needed before writing its archive.
type plan struct {
	format  int
	names   []string        // in archive order, starting with "."
	isDir   map[string]bool // contains every name
	sparse  map[inode]bool  // files that get a sparseChecksum
	deleted map[string]bool // names to remove before unpacking; those that still exist are written again

	layouts map[inode]layout // of the regular files, if there is a Cache
	reads   []fileRead       // the files that will probably be read, in order
	bytes   int64            // their data
}

// newPlan lists the volume in dir and chooses the oldest format that can hold it.
func newPlan(ctx context.Context, dir string, base *Index, cache *Cache) (*plan, error) {
	p := &plan{format: CompatibleFormat, isDir: map[string]bool{}, sparse: map[inode]bool{}, deleted: map[string]bool{}}
	p.layouts = map[inode]layout{}
	holes := map[inode]int64{}
	longPaths := false
	var order []inode
	err := disk.Walk(dir, func(e *disk.Entry) error {
		name := e.Path()
		if e.Type() == unix.S_IFSOCK {
			return nil // a socket has no data, and the process that owns it recreates it
		}
		p.names = append(p.names, name)
		p.isDir[name] = e.Type() == unix.S_IFDIR
		longPaths = longPaths || len(name) >= unix.PathMax
		id := inode{e.Stat.Dev, e.Stat.Ino}
		if e.Type() == unix.S_IFREG && e.Stat.Size >= minSparseSize && holes[id] == 0 {
			n, err := holeBytes(e)
			if err != nil {
				return err
			}
			if n > 0 {
				holes[id] = n
				order = append(order, id)
			}
		}
		if e.Type() == unix.S_IFREG && e.Stat.Size > 0 {
			if err := p.addFile(e, name, base, cache); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(order, func(a, b inode) int { return cmp.Compare(holes[a], holes[b]) })
	budget := int64(holeBudget)
	for _, id := range order {
		if holes[id] > budget {
			p.sparse[id] = true
		} else {
			budget -= holes[id]
		}
	}
	if base != nil {
		p.findDeleted(base)
	}
	if longPaths || len(p.sparse) > 0 || p.deleted["."] {
		p.format = format
	}
	return p, nil
}

// addFile looks up a regular file in the cache, and predicts whether it will be read.
func (p *plan) addFile(e *disk.Entry, name string, base *Index, cache *Cache) error {
	id := inode{e.Stat.Dev, e.Stat.Ino}
	if _, linked := p.layouts[id]; linked {
		return nil
	}

	var found layout
	if cache != nil {
		fd, err := openFile(e.Dir, e.Name)
		if err != nil {
			return err
		}
		found = cache.find(fd, &e.Stat)
		unix.Close(fd)
	}
	if cache != nil || e.Stat.Nlink > 1 {
		p.layouts[id] = found
	}

	if base == nil || found.cached == nil || found.cached.sum != base.entries[name].data {
		p.reads = append(p.reads, fileRead{name: name, size: aheadSize(&e.Stat)})
		p.bytes += dataSize(&e.Stat)
	}
	return nil
}

func holeBytes(e *disk.Entry) (int64, error) {
	f, err := e.Open()
	if err != nil {
		return 0, err
	}
	defer f.Close()
	parts, err := sparsetar.DataParts(f, e.Stat.Size)
	return e.Stat.Size - sparsetar.DataBytes(parts), err
}

// findDeleted fills p.deleted. A manual restore reads the list with "xargs -d '\n'", so the list
// cannot hold a name with a newline. The directory that contains such a name is listed instead, and
// is then written again.
func (p *plan) findDeleted(base *Index) {
	// A directory sorts before its contents.
	for _, name := range slices.Sorted(maps.Keys(base.entries)) {
		isDir, exists := p.isDir[name]
		if exists && isDir == (base.entries[name].kind == tar.TypeDir) || p.isDeleted(name) {
			continue
		}
		listed := name
		for strings.Contains(listed, "\n") {
			listed = path.Dir(listed)
		}
		p.deleted[listed] = true
	}
}

// isDeleted reports whether name or one of its ancestors is on the deleted list.
func (p *plan) isDeleted(name string) bool { return covers(p.deleted, name) }

// covers reports whether set contains name or one of its ancestors.
func covers(set map[string]bool, name string) bool {
	if len(set) == 0 {
		return false
	}
	for !set[name] {
		cut := strings.LastIndexByte(name, '/')
		if cut < 0 {
			return set["."]
		}
		name = name[:cut]
	}
	return true
}
