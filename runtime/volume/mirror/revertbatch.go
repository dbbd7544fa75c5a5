package mirror

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

const (
	// batchBlocks is the number of blocks that a revert saves with one sync on each copy.
	batchBlocks = (8 << 20) / undo.BlockSize
	// maxZeroRun is the most that a revert zeroes at once. That data is briefly on the disk twice.
	maxZeroRun = regionSize
	// offsetSize is the length of an offset in an opSave.
	offsetSize = 8
)

// A revertBatch collects the blocks that a revert changes next.
type revertBatch struct {
	device *Device
	size   int64 // of the target, whose last block may be short

	offsets []int64 // in order
	data    []byte  // the content of those blocks; nil while blocks are zeroed
	zeroed  int64   // bytes since the last flush
}

// writeBack writes the blocks in which the device differs from a snapshot. The zeros come first, because
// the data may need the space that they free.
func (d *Device) writeBack(source *undo.Reader) error {
	plan, err := source.PlanRevert()
	if err != nil {
		return err
	}

	batch := &revertBatch{device: d, size: source.Size()}
	for off := range plan.ToZero() {
		if err := batch.add(off); err != nil {
			return err
		}
	}
	if err := batch.apply(); err != nil {
		return err
	}
	return batch.restore(plan)
}

// restore writes the target's data where the device differs from it.
func (b *revertBatch) restore(plan *undo.Revert) error {
	old := new([undo.BlockSize]byte)
	current := new([undo.BlockSize]byte)

	for off := range plan.ToRestore() {
		n := min(undo.BlockSize, b.size-off)
		if err := plan.Read(off, old); err != nil {
			return err
		}
		if err := b.device.primary.image.read(current[:n], off); err != nil {
			return err
		}
		if bytes.Equal(old[:n], current[:n]) {
			continue
		}

		if damaged := b.device.primary.image.findSavedDamage(old[:n], current[:n], off); len(damaged) > 0 {
			if err := b.device.restoreAround(old[:n], off, damaged); err != nil {
				return err
			}
			continue
		}

		if len(b.data) == chunkSize { // a large revert should not leave a series of buffers behind
			b.data = slices.Grow(b.data, batchBlocks*undo.BlockSize-chunkSize)
		}
		b.data = append(b.data, old[:n]...)
		if err := b.add(off); err != nil {
			return err
		}
	}
	return b.apply()
}

// add adds a block, and applies the batch if it is full.
func (b *revertBatch) add(off int64) error {
	b.offsets = append(b.offsets, off)
	if len(b.offsets) < batchBlocks {
		return nil
	}
	return b.apply()
}

// apply has all copies save the blocks, changes them, and empties the batch.
func (b *revertBatch) apply() error {
	if len(b.offsets) == 0 {
		return nil
	}
	d := b.device

	d.primary.announceBatch(b.offsets)
	if err := d.primary.image.data.Save(b.offsets); err != nil {
		return err
	}

	for first := 0; first < len(b.offsets); {
		chg, blocks := b.runAt(first)
		if err := d.write(chg); err != nil {
			d.End(err) // the mirrors may have the write, and only a new epoch compares them
			return err
		}
		first += blocks
		b.zeroed += chg.n - int64(len(chg.data))
	}
	b.offsets = b.offsets[:0]
	b.data = b.data[:0]

	// Zeros do not fill a stream, so nothing else keeps a slower mirror from falling behind.
	if b.zeroed < maxUnflushed {
		return nil
	}
	b.zeroed = 0
	return d.flushRequired()
}

// runAt returns one change for the adjacent blocks from a position in the batch on, and their number.
func (b *revertBatch) runAt(first int) (chg change, blocks int) {
	limit := int64(chunkSize)
	if b.data == nil {
		limit = maxZeroRun
	}

	chg.off = b.offsets[first]
	for _, off := range b.offsets[first:] {
		if off != chg.off+chg.n || chg.n == limit {
			break
		}
		chg.n += min(undo.BlockSize, b.size-off)
		blocks++
	}

	if b.data != nil {
		chg.data = b.data[first*undo.BlockSize:][:chg.n]
	}
	return chg, blocks
}

// announceBatch sends an opSave.
func (p *primary) announceBatch(offsets []int64) {
	f := frame{op: opSave, data: make([]byte, 0, len(offsets)*offsetSize)}
	for _, off := range offsets {
		f.data = binary.BigEndian.AppendUint64(f.data, uint64(off))
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	for _, peer := range p.peers {
		if peer.stream != nil {
			peer.stream.enqueue(f)
		}
	}
}

// handleSave saves the blocks of an opSave.
func (r *receiver) handleSave(f frame) (frame, error) {
	if len(f.data)%offsetSize != 0 {
		return frame{}, fmt.Errorf("%w: a batch of %d bytes", errProtocol, len(f.data))
	}

	offsets := make([]int64, 0, len(f.data)/offsetSize)
	for field := range slices.Chunk(f.data, offsetSize) {
		off := binary.BigEndian.Uint64(field)
		if off >= uint64(r.size) {
			return frame{}, fmt.Errorf("%w: offset %d of a batch is outside the volume", errProtocol, off)
		}
		offsets = append(offsets, int64(off))
	}

	err := r.image.data.Save(offsets)
	return frame{op: opProgress}, err
}
