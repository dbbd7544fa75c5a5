package mirror

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// The files of a copy.
const (
	ImageFile  = "image" // the block device's content
	bitmapFile = "dirty"
	metaFile   = "copy.json"
)

// An image is the data of one copy.
//
// If a region is dirty in neither of two members' images, both have the same data there, and that
// data is durable. To keep this true, a region's bit is durable before the region changes.
type image struct {
	sharing
	integrity

	disk Disk
	file File         // ImageFile; only its size is accessed directly
	data *undo.Store  // the content of file, with its snapshots
	bits *bitmapStore // bitmapFile
	// fail reports an I/O error. The image is then closed, because a sync cannot be repeated.
	fail func(error)

	// writing orders changes to the data and guards dirty. Callers of write and settle hold it.
	writing lock
	dirty   bitmap
	space   space // used only if the image is thin

	// syncing serializes syncs of the data and guards syncErr.
	syncing lock
	syncErr error

	// saving serializes changes to meta. Readers need no lock: a stored Meta is never modified.
	saving lock
	meta   atomic.Pointer[Meta]

	reverting lock          // held during Device.Revert
	mergeDue  notify.Signal // a snapshot was deleted or released
	backups   backups

	released bool // release has finished since the image was opened; only Run uses it
}

func (c *Copy) openImage(fail func(error)) (*image, error) {
	disk := c.cfg.Disk
	file, err := disk.Open(ImageFile)
	if err != nil {
		return nil, err
	}

	bits, err := disk.Open(bitmapFile)
	if err != nil {
		closeErr := file.Close()
		return nil, errors.Join(err, closeErr)
	}

	img := &image{
		sharing:   sharing{pool: c.cfg.Pool, policy: c.policy, measuring: newLock()},
		integrity: integrity{log: c.log, changed: c.cfg.Changed},
		disk:      disk,
		file:      file,
		bits:      &bitmapStore{File: bits},
		fail:      fail,
		writing:   newLock(),
		space:     space{units: unitSet{}, filled: notify.New()},
		syncing:   newLock(),
		saving:    newLock(),
		reverting: newLock(),
		mergeDue:  notify.New(),
	}

	storedMeta(disk).Repair(c.log)
	undo.StoredCatalog(disk).Repair(c.log)
	if err := img.load(); err != nil {
		img.close()
		return nil, err
	}

	img.data, err = undo.Open(undo.Config{
		Disk:      undoDisk{Disk: disk, pool: c.cfg.Pool},
		Image:     dataFile{File: file, image: img},
		Pinned:    func(id string) bool { return c.checkUnpinned(img.meta.Load(), id) != nil },
		Temporary: mirrorstate.IsBackupSnapshot,
		MayBorrow: img.mayBorrow,
		Lost: func(id string, cause error) {
			c.reportLost(id, cause)
			img.mergeDue.Notify()
		},
		Failed: fail,
	})
	if err != nil {
		img.close()
		return nil, err
	}

	if err := img.loadSums(); err != nil {
		img.close()
		return nil, err
	}
	return img, nil
}

// load reads the Meta and the bitmap, and handles files that were deleted or truncated.
func (img *image) load() error {
	meta, err := ReadMeta(img.disk)
	if err != nil {
		return err
	}
	img.meta.Store(&meta)
	img.yielded.Store(meta.Yielded)

	dataLost := img.file.Size() < meta.Size
	if dataLost {
		img.dirty = nil
		return img.saveMeta(func(next *Meta) {
			next.Blank = true
			next.Restored = false
			next.Size = 0
		})
	}

	dirty, consistent, err := img.bits.load(meta.Size)
	if err != nil {
		return err
	}
	if !consistent {
		return img.saveBitmap(dirty)
	}

	img.dirty = dirty
	return nil
}

func (img *image) close() {
	if img.sums != nil {
		img.closeSums(false)
	}
	if img.data != nil {
		img.data.Close()
	}

	// All that was acknowledged has been synced.
	_ = img.file.Close()
	_ = img.bits.Close()
}

func (img *image) size() int64 { return img.meta.Load().Size }

func (img *image) checkpoint() uint64 { return img.meta.Load().Checkpoint }

// failOn reports err to the image's owner unless it is nil, and returns it.
func (img *image) failOn(err error) error {
	if err != nil {
		img.fail(err)
	}
	return err
}

// saveMeta changes the Meta durably.
func (img *image) saveMeta(modify func(next *Meta)) error {
	img.saving.Lock()
	defer img.saving.Unlock()

	next := *img.meta.Load()
	modify(&next)
	if err := writeMeta(img.disk, next); err != nil {
		return img.failOn(err)
	}

	img.meta.Store(&next)
	return nil
}

// saveBitmap replaces the bitmap durably.
func (img *image) saveBitmap(dirty bitmap) error {
	img.dirty = dirty
	if err := img.bits.replace(dirty); err != nil {
		return img.failOn(err)
	}

	err := img.bits.Sync()
	return img.failOn(err)
}

// saveBitmapBytes makes dirty[from:to] durable.
func (img *image) saveBitmapBytes(from, to int) error {
	if _, err := img.bits.WriteAt(img.dirty[from:to], int64(from)); err != nil {
		return img.failOn(err)
	}

	err := img.bits.Sync()
	return img.failOn(err)
}

// reset records that the image's data is unrelated to that of the other members.
func (img *image) reset(id string) error {
	img.writing.Lock()
	defer img.writing.Unlock()

	if err := img.saveBitmap(fullBitmap(img.size())); err != nil {
		return err
	}
	if err := img.voidSums(); err != nil {
		return err
	}

	return img.saveMeta(func(next *Meta) {
		next.Image = id
		next.Blank = true
		next.Restored = false
		next.Reverting = nil
	})
}

// grow extends the image to size bytes. It remains usable at its old size if there is no space.
func (img *image) grow(size int64) error {
	img.writing.Lock()
	defer img.writing.Unlock()

	if err := img.extend(size); err != nil {
		return err
	}

	dirty := img.dirty.grown(size)
	if meta := img.meta.Load(); meta.Blank || meta.Restored {
		dirty = fullBitmap(size)
	}

	// Both files must be durable at the new size first, or load would take them for truncated.
	syncErr := img.sync()
	bitmapErr := img.saveBitmap(dirty)
	if err := errors.Join(syncErr, bitmapErr); err != nil {
		return err
	}

	return img.saveMeta(func(next *Meta) { next.Size = size })
}

// A change is a write of n bytes at offset off. If data is nil, it writes zeros.
type change struct {
	off  int64
	n    int64
	data []byte
}

// write applies a change. After undo.ErrNoRoom, the image is unchanged and remains usable. The caller
// holds writing, and has called allocate.
func (img *image) write(chg change) error {
	counted := img.beginIO()
	defer img.endIO(counted)

	if err := img.markDirty(chg); err != nil {
		return err
	}
	img.recordChange(chg)
	img.keepMargin(chg)

	partial, err := img.sumPartialBlocks(chg)
	if err != nil {
		return err
	}

	if chg.data == nil {
		img.space.units.remove(chg.off, chg.off+chg.n)
		err = img.data.Zero(chg.off, chg.n)
	} else {
		_, err = img.data.WriteAt(chg.data, chg.off)
	}
	if errors.Is(err, undo.ErrNoRoom) {
		return err
	}
	if err != nil {
		img.sums.Forget(chg.off, chg.off+chg.n)
		return img.failOn(err)
	}
	return img.recordSums(chg, partial)
}

// markAhead is how many further regions become dirty when a sequential write enters a clean one.
// This saves a sync of the bitmap for each of them.
const markAhead = 7

// markDirty durably sets the bits of the regions that a change touches, and unseals their sums with
// the same sync. The caller holds writing.
func (img *image) markDirty(chg change) error {
	// Zeroing a hole changes nothing. A trim of a large device would otherwise sync for each request.
	end := chg.off + chg.n
	zeroesHole := chg.data == nil && img.isThin() && img.data.NextData(chg.off) >= end
	if zeroesHole && !img.sums.ExpectsData(chg.off, end) {
		return nil
	}

	first, last := span(chg.off, chg.n)
	for first <= last && img.dirty.has(first) && !img.sums.IsSealed(first) {
		first++
	}
	if first > last {
		return nil
	}

	followsDirtyRegion := first > 0 && img.dirty.has(first-1)
	coversRegionStart := chg.off <= regionStart(first)
	if followsDirtyRegion && coversRegionStart {
		last = min(last+markAhead, regions(img.size())-1)
	}

	for region := first; region <= last; region++ {
		img.dirty.set(region)
	}
	if err := img.sums.Unseal(first, last); err != nil {
		return img.failOn(err)
	}
	return img.saveBitmapBytes(byteOf(first), byteOf(last)+1)
}

func (img *image) read(p []byte, off int64) error {
	counted := img.beginIO()
	defer img.endIO(counted)

	if _, err := img.data.ReadAt(p, off); err != nil {
		return img.failOn(fmt.Errorf("read the image at offset %d: %w", off, err))
	}
	return nil
}

// sync makes the data durable. The kernel reports lost writes to only one caller, so syncs take
// turns and the first error is final.
func (img *image) sync() error {
	counted := img.beginIO()
	defer img.endIO(counted)

	img.syncing.Lock()
	defer img.syncing.Unlock()

	if img.syncErr == nil {
		img.syncErr = img.data.Sync()
	}
	return img.failOn(img.syncErr)
}

// settle clears the bits that keep lacks. The data of those regions must be durable. The caller
// holds writing.
func (img *image) settle(keep bitmap) error {
	const pageSize = 4096 // only the pages that change are written

	changed := false
	end := min(len(img.dirty), len(keep))
	for from := 0; from < end; from += pageSize {
		to := min(from+pageSize, end)
		page := img.dirty[from:to]
		if page.isSubsetOf(keep[from:to]) {
			continue
		}

		changed = true
		copy(page, page.intersect(keep[from:to]))
		if _, err := img.bits.WriteAt(page, int64(from)); err != nil {
			return img.failOn(err)
		}
	}
	if !changed {
		return nil
	}

	err := img.bits.Sync()
	return img.failOn(err)
}

// nextRegionWithData returns the first region after the given one that may hold anything but zeros.
// If there is none, that is the last region or a later one.
func (img *image) nextRegionWithData(region int) int {
	return int(img.data.NextData(regionStart(region+1)) / regionSize)
}

// allocated returns the regions that may hold anything but zeros.
func (img *image) allocated() bitmap {
	size := img.size()
	allocated := newBitmap(size)

	off := img.data.NextData(0)
	for off < size {
		region := int(off / regionSize)
		allocated.set(region)
		off = img.data.NextData(regionStart(region + 1))
	}
	return allocated
}
