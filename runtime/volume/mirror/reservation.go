package mirror

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// releaseStep is how much of an image is released at a time. Writes wait for one step.
const releaseStep = 1 << 30

// SetReserved sets whether the copy occupies its whole size on the disk, or only the space of its
// data. The default is true. A write to a copy without a reservation can find the disk full, which
// fails the copy. SetReserved has no effect on a thin copy.
func (c *Copy) SetReserved(reserved bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.unreserved == reserved {
		c.unreserved = !reserved
		c.wake.Notify()
	}
}

// adjustReservation carries out SetReserved. The image remains usable if there is no space.
func (c *Copy) adjustReservation(img *image) error {
	c.mu.Lock()
	unreserved := c.unreserved
	c.mu.Unlock()

	switch {
	case img.isThin():
		return nil
	case unreserved && !img.released:
		return img.release()
	case !unreserved && img.meta.Load().Unreserved:
		return img.reserveAgain()
	}
	return nil
}

// release frees the space of the image that holds no data.
func (img *image) release() error {
	// The mark comes first, so that a restarted copy reserves the space again.
	if !img.meta.Load().Unreserved {
		if err := img.saveMeta(func(next *Meta) { next.Unreserved = true }); err != nil {
			return err
		}
	}

	size := img.size()
	for off := int64(0); off < size; off += releaseStep {
		if err := img.releaseRange(off, min(releaseStep, size-off)); err != nil {
			return fmt.Errorf("release the reserved space: %w", err)
		}
	}

	img.released = true
	return nil
}

func (img *image) releaseRange(off, n int64) error {
	img.writing.Lock()
	defer img.writing.Unlock()

	// A write that is held for a snapshot could otherwise reach a range that has just been found empty.
	if err := img.sync(); err != nil {
		return err
	}
	return img.file.Release(off, n)
}

// reserveAgain undoes release.
func (img *image) reserveAgain() error {
	img.writing.Lock()
	defer img.writing.Unlock()

	img.released = false
	if size := img.size(); size > 0 {
		if err := img.file.Reserve(size); err != nil {
			return fmt.Errorf("reserve %d MiB: %w", size>>20, err)
		}
	}

	if err := img.sync(); err != nil {
		return err
	}
	return img.saveMeta(func(next *Meta) { next.Unreserved = false })
}

// extend enlarges the image's file. The caller holds writing.
func (img *image) extend(size int64) error {
	meta := img.meta.Load()

	if img.isThin() || meta.Unreserved {
		if err := img.extendSparse(meta.Size, size); err != nil {
			return fmt.Errorf("extend the image to %d MiB: %w", size>>20, err)
		}
		return nil
	}

	if err := img.file.Reserve(size); err != nil {
		return fmt.Errorf("reserve %d MiB: %w", size>>20, err)
	}
	return nil
}

func (img *image) extendSparse(oldSize, size int64) error {
	// The copy would fail if it found the disk full while it saves the bitmap.
	if err := img.bits.Allocate(0, int64(partSize(bitmapLen(size)))); err != nil {
		return err
	}

	img.space.units.remove(oldSize, size) // the last unit may have been incomplete
	return img.file.Release(oldSize, size-oldSize)
}

// ReleaseReservation frees the space that holds no data in the copy in d. No process may be running
// the copy. One that runs it later reserves the space again.
func (d Dir) ReleaseReservation() error {
	if _, err := os.Lstat(d.path(ImageFile)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	meta, err := ReadMeta(d)
	if err != nil {
		return err
	}
	if meta.Size > 0 { // a damaged file is left as it is
		meta.Unreserved = true
		if err := writeMeta(d, meta); err != nil {
			return err
		}
	}

	file, err := d.Open(ImageFile)
	if err != nil {
		return err
	}
	releaseErr := file.Release(0, file.Size())
	closeErr := file.Close()
	return errors.Join(releaseErr, closeErr)
}

// Allocated returns the disk space of the image in d, whether it holds data or is only reserved.
func (d Dir) Allocated() (int64, error) {
	path := d.path(ImageFile)

	// As in checkIntact, the times are not requested.
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BLOCKS, &st); err != nil {
		return 0, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	return int64(st.Blocks) * statBlockSize, nil
}

func (f *osFile) Allocated() (int64, error) {
	var st unix.Statx_t
	err := f.control("stat", func(fd int) error {
		return unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_BLOCKS, &st) // see checkIntact
	})
	return int64(st.Blocks) * statBlockSize, err
}

const statBlockSize = 512

func allocatedBytes(st *unix.Stat_t) int64 { return st.Blocks * statBlockSize }

func (f *osFile) Release(off, n int64) error {
	if err := f.checkIntact(); err != nil {
		return err
	}
	f.sparse.Store(true)

	end := off + n
	if end > f.Size() {
		if err := f.file.Truncate(end); err != nil {
			return err
		}
		f.size.Store(end)
	}

	f.dropCache() // a reserved range counts as data while its zeros are cached
	err := f.control("release space of", func(fd int) error { return punchHoles(fd, off, end) })
	if errors.Is(err, unix.EOPNOTSUPP) {
		return nil // such a file system cannot reserve space either
	}
	return err
}

// punchHoles frees the ranges between off and end that have no data. Space that was allocated but
// never written counts as a hole.
func punchHoles(fd int, off, end int64) error {
	for off < end {
		start, err := seekBefore(fd, off, unix.SEEK_HOLE, end)
		if err != nil || start == end {
			return err
		}

		off, err = seekBefore(fd, start, unix.SEEK_DATA, end)
		if err != nil {
			return err
		}
		if off == start { // a concurrent read has just cached the page
			off += int64(os.Getpagesize())
			continue
		}

		if err := punchHole(fd, start, off-start); err != nil {
			return err
		}
	}
	return nil
}

// seekBefore returns the next hole or data from off on, or end if there is none before it.
func seekBefore(fd int, off int64, whence int, end int64) (int64, error) {
	next, err := unix.Seek(fd, off, whence)
	if errors.Is(err, unix.ENXIO) {
		return end, nil
	}
	return min(next, end), err
}

func punchHole(fd int, off, n int64) error {
	return unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, n)
}
