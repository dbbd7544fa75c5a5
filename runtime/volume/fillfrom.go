package volume

import (
	"cmp"
	"context"
	"errors"
	"os"

	"github.com/skein-dev/skein/runtime/volume/ext4"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A Source is a directory of the host whose files are in use.
type Source struct {
	Dir *os.File
	// Await returns once nothing writes to Dir. Until then, it may call catchUp any number of times, which
	// copies the files until little is left.
	Await func(catchUp func() error) error
	// Progress receives the bytes that the present pass has read. It is called often, and concurrently.
	Progress func(read int64)
}

// Filled describes a new volume.
type Filled struct {
	Files, Bytes int64
	ImageBytes   int64  // 0 if the volume is a directory
	Warning      string // about what was not copied
}

// FillFrom creates a volume from a Source. It stages an image with a device of the given size, as FillImage
// does. If that size is 0 or the node cannot create an image, it creates a directory, as Fill does.
func (s *Store) FillFrom(ctx context.Context, id string, size int64, source Source) (filled Filled, err error) {
	if size > 0 {
		sums := &imageSums{extents: map[string][]ext4.Extent{}, written: map[string]bool{}}
		allocated, err := s.fillImage(ctx, id, size, sums, func(dir string, _ int64, pace func() error) (err error) {
			filled, err = source.copyTo(ctx, dir, pace, sums)
			return err
		})
		if !errors.Is(err, ErrNoImage) {
			filled.ImageBytes = allocated
			return filled, explainSpace(err)
		}
	}

	err = s.Fill(id, func(dir string, _ int64) (err error) {
		p := newPacer(func() error { return syncWithRoom(dir) })
		filled, err = source.copyTo(ctx, dir, func() error {
			p.pace()
			return p.err
		}, nil)
		return cmp.Or(p.wait(), err)
	})
	return filled, explainSpace(err)
}

func syncWithRoom(dir string) error {
	room, err := availableBytes(dir)
	if err == nil && room == 0 {
		return ErrNoSpace
	}
	return cmp.Or(err, syncAll(dir))
}

// copyTo makes all passes. sums is nil for a directory.
func (source Source) copyTo(ctx context.Context, dir string, pace func() error, sums *imageSums) (Filled, error) {
	c := replication.NewCopy(source.Dir, dir)
	c.BeforeWrite = func(int64) error { return pace() }
	if sums != nil {
		c.Changed = sums.changed
	}
	ctx = replication.WithPace(ctx, func() { source.Progress(c.Read()) })

	err := source.Await(func() error {
		if err := c.CatchUp(ctx); err != nil || sums == nil {
			return err
		}
		if err := sums.storeAhead(ctx, dir); err != nil {
			return err
		}
		return c.CatchUp(ctx) // the first sums take as long as reading all files
	})
	if err != nil {
		return Filled{}, err
	}
	if err := c.Finish(ctx); err != nil {
		return Filled{}, err
	}

	filled := Filled{Warning: c.Warning()}
	filled.Bytes, filled.Files = c.Size()
	return filled, nil
}
