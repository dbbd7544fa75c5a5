package blockdev

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// A Source is the content of a device that cannot be written. Its methods are called concurrently.
type Source interface {
	io.ReaderAt
	Size() int64
}

// slotSize is the size in bytes of an entry in an Overlay's table.
const slotSize = 4

// An Overlay is a Device that reads from a Source, and keeps its writes in a temporary file. It lets
// ext4 replay its journal without changing the Source. After the first error, all I/O fails.
//
// A journal can be large, so the index is in the file too. The file starts with a sparse table that
// has a slot number for each block of the device, or 0 if the block is unchanged. The slots follow.
type Overlay struct {
	source     Source
	size       int64
	file       *os.File
	slotsStart int64 // the offset of slot 1
	err        atomic.Pointer[error]

	mu        sync.RWMutex // guards the file's content and usedSlots
	usedSlots uint32
}

// NewOverlay returns an Overlay whose file is in dir. The file has no name, so it cannot outlive the
// process.
func NewOverlay(source Source, dir string) (*Overlay, error) {
	file, err := createUnlinked(dir)
	if err != nil {
		return nil, err
	}

	size := source.Size()
	tableSize := blocksFor(size) * slotSize
	slotsStart := blocksFor(tableSize) * blockSize
	if err := file.Truncate(slotsStart); err != nil {
		file.Close()
		return nil, err
	}
	return &Overlay{source: source, size: size, file: file, slotsStart: slotsStart}, nil
}

func createUnlinked(dir string) (*os.File, error) {
	file, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
	if !errors.Is(err, unix.EOPNOTSUPP) {
		return file, err
	}

	file, err = os.CreateTemp(dir, "overlay-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

// blocksFor returns the number of blocks that n bytes occupy.
func blocksFor(n int64) int64 { return (n + blockSize - 1) / blockSize }

// Size implements Device.
func (o *Overlay) Size() int64 { return o.size }

// Flush implements Device. The writes need not be durable.
func (o *Overlay) Flush() error { return o.firstError() }

// Check returns the first error of the Overlay, or an error if the Source has become unreadable.
// ext4 hides some errors of its device: it may skip a part of a directory that it cannot read. Files
// are therefore only known to be complete if Check succeeds after they were read.
func (o *Overlay) Check() error {
	_, err := o.ReadAt(make([]byte, 1), 0)
	return err
}

// Close discards the writes and makes all I/O fail. It does not close the Source.
func (o *Overlay) Close() error {
	o.err.CompareAndSwap(nil, &fs.ErrClosed)
	return o.file.Close()
}

func (o *Overlay) firstError() error {
	if err := o.err.Load(); err != nil {
		return *err
	}
	return nil
}

// access calls do for a range of the device, and records its error.
func (o *Overlay) access(off, n int64, do func() error) error {
	if err := o.firstError(); err != nil {
		return err
	}
	if off < 0 || n < 0 || n > o.size-off {
		return fmt.Errorf("%d bytes at offset %d are outside the device", n, off)
	}

	if err := do(); err != nil {
		o.err.CompareAndSwap(nil, &err)
	}
	return o.firstError()
}

// ReadAt implements Device.
func (o *Overlay) ReadAt(p []byte, off int64) (int, error) {
	o.mu.RLock()
	defer o.mu.RUnlock()

	err := o.access(off, int64(len(p)), func() error { return o.read(p, off) })
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

// WriteAt implements Device.
func (o *Overlay) WriteAt(p []byte, off int64) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	err := o.access(off, int64(len(p)), func() error { return o.write(p, off) })
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

// Zero implements Device.
func (o *Overlay) Zero(off, n int64) error {
	o.mu.Lock()
	defer o.mu.Unlock()

	zeros := make([]byte, blockSize)
	return o.access(off, n, func() error {
		for done := int64(0); done < n; done += blockSize {
			if err := o.write(zeros[:min(blockSize, n-done)], off+done); err != nil {
				return err
			}
		}
		return nil
	})
}

// read reads from the Source, and replaces the blocks that have changed. The caller holds mu.
func (o *Overlay) read(p []byte, off int64) error {
	if err := readFull(o.source, p, off); err != nil {
		return err
	}
	slots, err := o.lookUp(off, len(p))
	if err != nil {
		return err
	}

	for _, slot := range slots {
		part := firstPart(p, off)
		if slot != 0 {
			if err := readFull(o.file, part, o.position(slot, off)); err != nil {
				return err
			}
		}
		p = p[len(part):]
		off += int64(len(part))
	}
	return nil
}

// write changes the device. The caller holds mu.
func (o *Overlay) write(p []byte, off int64) error {
	slots, err := o.lookUp(off, len(p))
	if err != nil {
		return err
	}

	for _, slot := range slots {
		part := firstPart(p, off)
		if slot == 0 {
			err = o.addSlot(part, off)
		} else {
			_, err = o.file.WriteAt(part, o.position(slot, off))
		}
		if err != nil {
			return err
		}
		p = p[len(part):]
		off += int64(len(part))
	}
	return nil
}

// addSlot makes the first change to a block. The caller holds mu.
func (o *Overlay) addSlot(part []byte, off int64) error {
	block := off / blockSize
	start := block * blockSize
	content := make([]byte, min(blockSize, o.size-start))
	if len(part) < len(content) {
		if err := readFull(o.source, content, start); err != nil {
			return err
		}
	}
	copy(content[off-start:], part)

	o.usedSlots++
	if _, err := o.file.WriteAt(content, o.position(o.usedSlots, start)); err != nil {
		return err
	}

	entry := binary.LittleEndian.AppendUint32(nil, o.usedSlots)
	_, err := o.file.WriteAt(entry, block*slotSize)
	return err
}

// lookUp returns the slot of each block that a range touches. The caller holds mu.
func (o *Overlay) lookUp(off int64, n int) ([]uint32, error) {
	first := off / blockSize
	count := blocksFor(off+int64(n)) - first
	entries := make([]byte, count*slotSize)
	if err := readFull(o.file, entries, first*slotSize); err != nil {
		return nil, err
	}

	slots := make([]uint32, count)
	for i := range slots {
		slots[i] = binary.LittleEndian.Uint32(entries[i*slotSize:])
	}
	return slots, nil
}

// position returns where the file has the device's byte at off, whose block is in slot.
func (o *Overlay) position(slot uint32, off int64) int64 {
	return o.slotsStart + int64(slot-1)*blockSize + off%blockSize
}

// firstPart returns the start of p, up to the end of the block that contains off.
func firstPart(p []byte, off int64) []byte {
	return p[:min(int64(len(p)), blockSize-off%blockSize)]
}

// readFull fills p, or returns an error other than io.EOF.
func readFull(r io.ReaderAt, p []byte, off int64) error {
	n, err := r.ReadAt(p, off)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if n < len(p) {
		return io.ErrUnexpectedEOF
	}
	return nil
}
