package clusterbackup

import (
	"context"
	"errors"
	"io"
	"sort"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/pathindex"
)

// OpenIndex returns the index of a claim's files in a part. The error is pathindex.ErrNoIndex if the
// backup is not incremental, or if release 0.4.0 took part in writing it. ctx applies to all reads
// through the index.
func (b *Backup) OpenIndex(ctx context.Context, p Part, claim string) (*pathindex.Volume, error) {
	if p.Blocks == "" || len(p.LastBlock) == 0 {
		return nil, pathindex.ErrNoIndex
	}
	last, err := blocks.ParseRefs(p.LastBlock)
	if err != nil {
		return nil, damaged(b.Record.ID, "%s: %v", contentsFile, err)
	}

	f := &partFile{ctx: ctx, backup: b, part: p, open: map[uint32]*packReader{}}
	if f.extents, err = b.readExtents(ctx, p); err != nil {
		return nil, err
	}
	var size int64
	for _, e := range f.extents {
		size += int64(e.length)
		f.ends = append(f.ends, size)
	}

	volume, err := pathindex.Open(f, size, last[0], claim)
	if errors.Is(err, pathindex.ErrInvalid) {
		return nil, damaged(b.Record.ID, "%s: %v", p.File, err)
	}
	return volume, err
}

// A partFile is the pathindex.File for a part. Its readers must not be used concurrently.
type partFile struct {
	ctx     context.Context // a pathindex.File has no parameter for it
	backup  *Backup
	part    Part
	extents []extent
	ends    []int64 // for each extent, the offset of its end in the part
	open    map[uint32]*packReader
}

// ReadRanges implements pathindex.File.
func (f *partFile) ReadRanges(ranges []pathindex.Range, accept func(blocks.Ref) bool) (io.ReadCloser, error) {
	var extents []extent
	for _, r := range ranges {
		for offset, end := r.Offset, r.Offset+r.Length; offset < end; {
			i := sort.Search(len(f.ends), func(i int) bool { return f.ends[i] > offset })
			if i == len(f.ends) {
				return nil, damaged(f.backup.Record.ID, "%s: %v", f.part.File, pathindex.ErrInvalid)
			}

			e := f.extents[i]
			rest := f.ends[i] - offset
			e.offset += e.length - uint32(rest)
			e.length = uint32(min(rest, end-offset))
			extents = append(extents, e)
			offset += int64(e.length)
		}
	}

	r, err := f.backup.newTarReader(f.ctx, f.part, extents)
	if err != nil {
		return nil, err
	}
	r.accept = accept
	r.complete = func() bool { return true }
	r.open = f.open
	r.shared = true
	return r, nil
}
