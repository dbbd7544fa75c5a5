package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
)

// StoreSums stores the checksums of a durable ImageFile for Adopt, so that the volume is verified from
// its first read on. The image must not change afterwards.
func StoreSums(ctx context.Context, d Disk) error {
	file, err := d.Open(ImageFile)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // it was only read

	seals, err := d.Open(bitmapFile)
	if err != nil {
		return err
	}
	defer func() { _ = seals.Close() }() // the Table syncs it

	var writing sync.Mutex
	table, err := sums.Load(sums.Config{
		OpenPages: func() (sums.File, error) { return d.Open(SumsFile) },
		Seals:     seals,
		Writing:   &writing,
		SyncImage: func() error { return nil },
		Failed:    func(error) {}, // as after a crash, a scrub adds the sums that are not sealed
	}, false)
	if err != nil {
		return err
	}
	defer table.Close(true)

	size := sumStart(file.Size())
	buf := make([]byte, regionSize)
	for next := file.NextData(0); next < size && ctx.Err() == nil; {
		start := regionStart(int(next / regionSize))
		data := buf[:min(regionSize, size-start)]
		if _, err := file.ReadAt(data, start); err != nil {
			return fmt.Errorf("read the image at offset %d: %w", start, err)
		}
		file.DropCache(start, regionSize)

		writing.Lock()
		table.Record(start, data)
		writing.Unlock()
		next = file.NextData(start + regionSize)
	}
	return context.Cause(ctx)
}

// Adopt turns a disk with a durable ImageFile, and any result of StoreSums, into the primary's copy of a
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
