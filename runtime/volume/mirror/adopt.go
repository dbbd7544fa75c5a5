package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
)

// StagedSums stores the checksums of an ImageFile for Adopt, so that the volume is verified from its first
// read on.
type StagedSums struct {
	Disk   Disk
	summed map[int]bool // the regions with sums; nil before the first Store
}

// Store brings the sums up to date with the durable image, which must not change after the last call.
// isCurrent reports whether the block at an offset is unchanged since the previous call.
func (s *StagedSums) Store(ctx context.Context, isCurrent func(off int64) bool) error {
	file, err := s.Disk.Open(ImageFile)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // it was only read

	seals, err := s.Disk.Open(bitmapFile)
	if err != nil {
		return err
	}
	defer func() { _ = seals.Close() }() // the Table syncs it

	isFirst := s.summed == nil
	if isFirst {
		s.summed = map[int]bool{}
	}

	var writing sync.Mutex
	var failure atomic.Pointer[error]
	table, err := sums.Load(sums.Config{
		OpenPages: func() (sums.File, error) { return s.Disk.Open(SumsFile) },
		Seals:     seals,
		Writing:   &writing,
		SyncImage: func() error { return nil },
		Failed:    func(err error) { failure.Store(&err) },
	}, !isFirst)
	if err != nil {
		return err
	}

	err = s.read(ctx, file, isCurrent, func(off int64, data []byte) {
		writing.Lock()
		defer writing.Unlock()
		table.Record(off, data)
	})
	table.Close(true)

	// A scrub adds the sums that were never sealed, as after a crash. Outdated ones would pass for damage.
	if failed := failure.Load(); err == nil && failed != nil && !isFirst {
		return fmt.Errorf("store the checksums: %w", *failed)
	}
	return err
}

// read passes the blocks that need a new sum to record.
func (s *StagedSums) read(ctx context.Context, file File, isCurrent func(off int64) bool, record func(off int64, data []byte)) error {
	size := sumStart(file.Size())
	for next := file.NextData(0); next < size; {
		region := int(next / regionSize)
		s.summed[region] = true
		next = file.NextData(regionStart(region + 1))
	}

	buf := make([]byte, regionSize)
	for _, region := range slices.Sorted(maps.Keys(s.summed)) {
		end := min(regionStart(region+1), size)
		for off := regionStart(region); off < end; off += sums.BlockSize {
			start := off
			for off < end && !isCurrent(off) {
				off += sums.BlockSize
			}
			if off == start {
				continue
			}

			data := buf[:off-start]
			if _, err := file.ReadAt(data, start); err != nil {
				return fmt.Errorf("read the image at offset %d: %w", start, err)
			}
			file.DropCache(start, off-start)
			record(start, data)
		}

		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

// Adopt turns a disk with a durable ImageFile, and any StagedSums, into the primary's copy of a
// new, formatted volume. It may be repeated until the copy has run. The copy has no bitmap, so it starts
// with all regions dirty.
func Adopt(d Disk, record mirrorstate.Record) error {
	if !record.Formatted || record.Term != "" || len(record.InSync()) != 1 {
		return errors.New("the volume has other data than this image")
	}

	file, err := d.Open(ImageFile)
	if err != nil {
		return err
	}
	size := file.Size()
	if err := file.Close(); err != nil {
		return err
	}
	if size == 0 || size > record.Size {
		return fmt.Errorf("an image of %d bytes does not match a volume of %d", size, record.Size)
	}

	names, err := d.List()
	if err != nil {
		return err
	}
	summed := slices.Contains(names, SumsFile)

	return writeMeta(d, Meta{Image: record.Primary, Size: size, Summed: summed, Unreserved: !record.Thin, Record: record})
}
