package mirror

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/skein-dev/skein/internal/mirrorstate"
)

// The files of a copy.
const (
	ImageFile  = "image" // the block device's content
	bitmapFile = "dirty"
	metaFile   = "copy.json"
)

// Meta is what a copy stores about itself.
type Meta struct {
	Image string `json:"image"` // ID
	Size  int64  `json:"size"`  // bytes reserved
	// Blank and Partial are described at [mirrorstate.Status].
	Blank   bool `json:"blank,omitempty"`
	Partial bool `json:"partial,omitempty"`
	// Checkpoint increases twice whenever all members clear their bitmaps together. Members differ
	// by at most one, unless a disk was restored from a snapshot.
	Checkpoint uint64             `json:"checkpoint,omitempty"`
	Scrubbed   time.Time          `json:"scrubbed,omitzero"`
	Record     mirrorstate.Record `json:"record"`
}

// ReadMeta reads the Meta of a copy. It returns the zero value if the file is missing or damaged.
func ReadMeta(d Disk) (Meta, error) {
	body, err := d.ReadFile(metaFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Meta{}, err
	}
	var m Meta
	if json.Unmarshal(body, &m) != nil {
		m = Meta{}
	}
	return m, nil
}

// A lock is a mutex that is held during I/O. Unlike a sync.Mutex, it lets virtual time advance.
type lock chan struct{}

func newLock() lock    { return make(lock, 1) }
func (l lock) Lock()   { l <- struct{}{} }
func (l lock) Unlock() { <-l }

// An image is the data of one copy.
//
// If a region is dirty in neither of two members' images, both have the same data there, and that
// data is durable. To keep this true, a region's bit is durable before the region changes.
type image struct {
	disk       Disk
	data, bits File
	// fail reports an I/O error. The image is then closed, because a sync cannot be repeated.
	fail func(error)

	// writing orders changes to the data and guards dirty. Callers of write and settle hold it.
	writing lock
	dirty   bitmap

	syncing lock // guards syncErr
	syncErr error

	saving lock // serializes changes to meta
	meta   atomic.Pointer[Meta]
}

func openImage(d Disk, fail func(error)) (_ *image, err error) {
	m := &image{disk: d, fail: fail, writing: newLock(), syncing: newLock(), saving: newLock()}
	if m.data, err = d.Open(ImageFile); err != nil {
		return nil, err
	}
	if m.bits, err = d.Open(bitmapFile); err != nil {
		return nil, errors.Join(err, m.data.Close())
	}
	if err := m.load(); err != nil {
		m.close()
		return nil, err
	}
	return m, nil
}

func (m *image) load() error {
	meta, err := ReadMeta(m.disk)
	if err != nil {
		return err
	}
	m.meta.Store(&meta)
	m.dirty = newBitmap(meta.Size)
	switch {
	case m.data.Size() < meta.Size: // deleted or truncated
		return m.save(func(next *Meta) {
			next.Blank = true
			next.Size = 0
			m.dirty = nil
		})
	case m.bits.Size() < int64(len(m.dirty)):
		return m.store(fullBitmap(meta.Size))
	case len(m.dirty) == 0:
		return nil
	}
	_, err = m.bits.ReadAt(m.dirty, 0)
	return err
}

func (m *image) close() {
	// All that was acknowledged has been synced.
	_ = m.data.Close()
	_ = m.bits.Close()
}

func (m *image) size() int64 { return m.meta.Load().Size }

// check reports err to the image's owner and returns it.
func (m *image) check(err error) error {
	if err != nil {
		m.fail(err)
	}
	return err
}

// save changes the Meta durably.
func (m *image) save(change func(*Meta)) error {
	m.saving.Lock()
	defer m.saving.Unlock()
	next := *m.meta.Load()
	change(&next)
	body, err := json.Marshal(next)
	if err == nil {
		err = m.disk.WriteFile(metaFile, body)
	}
	if err == nil {
		m.meta.Store(&next)
	}
	return m.check(err)
}

// store replaces the bitmap durably.
func (m *image) store(b bitmap) error {
	m.dirty = b
	return m.storeRange(0, len(b))
}

func (m *image) storeRange(from, to int) error {
	_, err := m.bits.WriteAt(m.dirty[from:to], int64(from))
	if err == nil {
		err = m.bits.Sync()
	}
	return m.check(err)
}

// reset records that the image's data is unrelated to that of the other members.
func (m *image) reset(id string) error {
	m.writing.Lock()
	defer m.writing.Unlock()
	if err := m.store(fullBitmap(m.size())); err != nil {
		return err
	}
	return m.save(func(next *Meta) {
		next.Image = id
		next.Blank = true
	})
}

// grow reserves size bytes. The image remains usable at its old size if there is no space.
func (m *image) grow(size int64) error {
	m.writing.Lock()
	defer m.writing.Unlock()
	if err := m.data.Reserve(size); err != nil {
		return fmt.Errorf("reserve %d MiB: %w", size>>20, err)
	}
	dirty := m.dirty.grown(size)
	if m.meta.Load().Blank {
		dirty = fullBitmap(size)
	}
	if err := errors.Join(m.sync(), m.store(dirty)); err != nil {
		return err
	}
	return m.save(func(next *Meta) { next.Size = size })
}

// A change is a write. If data is nil, it writes n zeros.
type change struct {
	off, n int64
	data   []byte
}

// markAhead is how many further regions become dirty when a sequential write enters a clean one.
const markAhead = 7

func (m *image) write(c change) error {
	first, last := span(c.off, c.n)
	for first <= last && m.dirty.has(first) {
		first++
	}
	if first <= last {
		if first > 0 && m.dirty.has(first-1) && c.off <= int64(first)*regionSize {
			last = min(last+markAhead, regions(m.size())-1)
		}
		for region := first; region <= last; region++ {
			m.dirty.set(region)
		}
		if err := m.storeRange(first/8, last/8+1); err != nil {
			return err
		}
	}
	if c.data == nil {
		return m.check(m.data.Zero(c.off, c.n))
	}
	_, err := m.data.WriteAt(c.data, c.off)
	return m.check(err)
}

func (m *image) read(p []byte, off int64) error {
	if _, err := m.data.ReadAt(p, off); err != nil {
		return m.check(fmt.Errorf("read the image at offset %d: %w", off, err))
	}
	return nil
}

// sync makes the data durable. The kernel reports lost writes to only one caller, so syncs take turns
// and the first error is final.
func (m *image) sync() error {
	m.syncing.Lock()
	defer m.syncing.Unlock()
	if m.syncErr == nil {
		m.syncErr = m.data.Sync()
	}
	return m.check(m.syncErr)
}

// settle clears the bits that keep lacks. The data of those regions must be durable.
func (m *image) settle(keep bitmap) error {
	if next := m.dirty.intersect(keep); !bytes.Equal(next, m.dirty) {
		return m.store(next)
	}
	return nil
}

// allocated returns the regions that may hold anything but zeros.
func (m *image) allocated() bitmap {
	size := m.size()
	out := newBitmap(size)
	for off := m.data.NextData(0); off < size; off = m.data.NextData((off/regionSize + 1) * regionSize) {
		out.set(int(off / regionSize))
	}
	return out
}

const (
	// blockSize is the unit in which copies are compared. It is part of the protocol.
	blockSize       = 16 << 10
	blocksPerRegion = regionSize / blockSize
	// chunkSize is the largest write in a stream.
	chunkSize = 256 << 10
)

// Checksums of blocks with other data are odd.
const (
	sumOfZeros    = 0
	sumUnreadable = 2
)

var (
	chunks = sync.Pool{New: func() any { return new([chunkSize]byte) }}
	zeros  [blockSize]byte
)

// sums returns the checksums of a region's blocks, within a volume of the given size. If it returns
// an error, the sums of the blocks that could not be read are sumUnreadable.
func (m *image) sums(region int, size int64) (sums *[blocksPerRegion]uint64, err error) {
	sums = new([blocksPerRegion]uint64)
	buf := chunks.Get().(*[chunkSize]byte)
	defer chunks.Put(buf)
	start := int64(region) * regionSize
	end := min(start+regionSize, size)
	for off := m.data.NextData(start) / blockSize * blockSize; off < end; off += chunkSize {
		chunk := buf[:min(chunkSize, end-off)]
		_, readErr := m.data.ReadAt(chunk, off)
		err = errors.Join(err, readErr)
		for i := 0; i < len(chunk); i += blockSize {
			block := chunk[i:min(i+blockSize, len(chunk))]
			sum := &sums[(int(off-start)+i)/blockSize]
			if readErr != nil {
				*sum = sumUnreadable
			} else if !bytes.Equal(block, zeros[:len(block)]) {
				*sum = xxh3.Hash(block) | 1
			}
		}
	}
	return sums, err
}
