package archive

import (
	"cmp"
	"context"
	"slices"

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
	format int
	names  []string       // in archive order, starting with "."
	sparse map[inode]bool // files that get a sparseChecksum

	reads []fileRead // the files that have data, in order
	bytes int64      // their data
}

// newPlan lists the volume in dir and chooses the oldest format that can hold it.
func newPlan(ctx context.Context, dir string) (*plan, error) {
	p := &plan{format: CompatibleFormat, sparse: map[inode]bool{}}
	linked := map[inode]bool{}
	holes := map[inode]int64{}
	longPaths := false
	var order []inode
	err := disk.Walk(dir, func(e *disk.Entry) error {
		name := e.Path()
		if e.Type() == unix.S_IFSOCK {
			return nil // a socket has no data, and the process that owns it recreates it
		}
		p.names = append(p.names, name)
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
		if e.Type() == unix.S_IFREG && e.Stat.Size > 0 && !linked[id] {
			p.reads = append(p.reads, fileRead{name: name, size: aheadSize(&e.Stat)})
			p.bytes += dataSize(&e.Stat)
		}
		if e.Stat.Nlink > 1 {
			linked[id] = true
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
	if longPaths || len(p.sparse) > 0 {
		p.format = format
	}
	return p, nil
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
