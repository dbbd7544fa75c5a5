package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// ErrNoImage means that FillImage has failed before it called its callback, so the caller can still
// use Fill.
var ErrNoImage = errors.New("cannot create the image of a mirrored volume")

var errImageDiskFull = fmt.Errorf("%w for the data on the node's disk", ErrNoSpace)

// An ImageFiller writes at most room bytes to an empty directory. It calls pace between its writes, and
// stops if that fails.
type ImageFiller func(dir string, room int64, pace func() error) error

// FillImage is like Fill, but stages the image of a thin mirrored volume with a device of the given
// size. It returns the disk space of that image.
func (s *Store) FillImage(ctx context.Context, id string, size int64, fill ImageFiller) (allocated int64, err error) {
	return s.fillImage(ctx, id, size, &imageSums{}, fill)
}

// fillImage lets fill store sums ahead.
func (s *Store) fillImage(ctx context.Context, id string, size int64, sums *imageSums, fill ImageFiller) (allocated int64, err error) {
	started := false
	err = s.Stage(id, func(image string) error {
		if err := s.createSparse(image, size); err != nil {
			return err
		}

		dir := mirror.Dir(filepath.Dir(image))
		sums.staged.Disk = dir
		err := blockdev.CreateImage(ctx, image, func(mount blockdev.Mount) error {
			started = true
			return s.fillMounted(mount, id, fill)
		})

		// A full disk appears as an I/O error in the image.
		_, roomErr := s.roomAbove(headroom.ForWrites)
		if err := cmp.Or(roomErr, err); err != nil {
			return err
		}

		if err := sums.store(ctx); err != nil {
			return err
		}
		allocated, err = dir.Allocated()
		return err
	})
	if err != nil && !started {
		return 0, fmt.Errorf("%w: %w", ErrNoImage, err)
	}
	return allocated, err
}

// createSparse creates an empty image, unless the disk is too full for a new mirrored volume.
func (s *Store) createSparse(image string, size int64) error {
	if _, err := s.roomAbove(headroom.ForReservations); err != nil {
		return err
	}

	file, err := mirror.Dir(filepath.Dir(image)).Open(filepath.Base(image)) // sets the flags of a copy's files
	if err != nil {
		return err
	}
	if err := file.Close(); err != nil {
		return err
	}
	return os.Truncate(image, size)
}

func (s *Store) fillMounted(mount blockdev.Mount, id string, fill ImageFiller) error {
	data := filepath.Join(string(mount), dataDir)
	if err := os.Mkdir(data, 0o700); err != nil {
		return err
	}
	room, err := s.roomAbove(headroom.ForWrites)
	if err != nil {
		return err
	}

	// Small files need more space than their size, and other volumes may grow meanwhile.
	p := newPacer(func() error {
		syncErr := mount.Sync()
		_, roomErr := s.roomAbove(headroom.ForWrites)
		return cmp.Or(roomErr, syncErr)
	})
	fillErr := fill(data, room, func() error {
		p.pace()
		return p.err
	})
	if err := cmp.Or(p.wait(), fillErr); err != nil {
		return err
	}

	return SetIdentity(string(mount), id)
}

// roomAbove returns the free space of the store's disk beyond a headroom, or an error if there is none.
func (s *Store) roomAbove(kept func(diskSize int64) int64) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(s.cfg.KeepDir, &st); err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: s.cfg.KeepDir, Err: err}
	}

	used, total := disk.InUse(&st)
	room := int64(total-used) - kept(int64(total))
	if room <= 0 {
		return 0, errImageDiskFull
	}
	return room, nil
}
