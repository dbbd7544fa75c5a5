package mirror

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
)

func offsetsOf(blocks []sums.Block) (offsets []int64) {
	for _, b := range blocks {
		offsets = append(offsets, b.Offset)
	}
	return offsets
}

// onlyDamaged removes the sound blocks from a list.
func onlyDamaged(blocks []sums.Block) []sums.Block {
	return slices.DeleteFunc(blocks, func(b sums.Block) bool { return !b.IsDamaged() })
}

// readBlock is like readBlocks for one block. It returns Unknown unless the image has all of it.
func (img *image) readBlock(p []byte, off int64) (sums.Sum, error) {
	if off < 0 || off > img.size()-sums.BlockSize {
		return sums.Unknown, nil
	}

	var found [1]sums.Sum
	err := img.readBlocks(p, off, found[:])
	return found[0], err
}

// readBlocks reads from the start of a block on, and puts the sum of each whole block in found. A block
// that the disk cannot read yields zeros and Unreadable. Any other error fails the image.
func (img *image) readBlocks(p []byte, off int64, found []sums.Sum) error {
	_, err := img.data.ReadAt(p, off)
	isBadSector := errors.Is(err, syscall.EIO)

	switch {
	case err == nil:
		for i := range len(p) / sums.BlockSize {
			found[i] = sums.Of(p[i*sums.BlockSize:][:sums.BlockSize])
		}
	case isBadSector && len(p) == sums.BlockSize:
		clear(p)
		found[0] = sums.Unreadable
	case isBadSector && len(p) > sums.BlockSize:
		for i := 0; i*sums.BlockSize < len(p); i++ {
			block := p[i*sums.BlockSize : min((i+1)*sums.BlockSize, len(p))]
			if err := img.readBlocks(block, off+int64(i)*sums.BlockSize, found[i:]); err != nil {
				return err
			}
		}
	default:
		return img.failOn(fmt.Errorf("read the image at offset %d: %w", off, err))
	}
	return nil
}

// reread verifies blocks, whose offsets are in order. The caller holds writing.
func (img *image) reread(offsets []int64, fromDisk bool) ([]sums.Block, error) {
	blocks := make([]sums.Block, 0, len(offsets))
	content := make([]byte, sums.BlockSize)

	var page *sums.Page
	for i, off := range offsets {
		region := int(off / regionSize)
		if i == 0 || offsets[i-1]/regionSize != int64(region) {
			page = img.sums.Page(region)
			if fromDisk {
				img.file.DropCache(regionStart(region), regionSize)
			}
		}

		found, err := img.readBlock(content, off)
		if err != nil {
			return nil, err
		}

		b := sums.Block{Offset: off, Want: page[off%regionSize/sums.BlockSize], Found: found}
		if b.Want == sums.Unknown && found == sums.Unreadable {
			b.Want = sums.Lost
		}
		blocks = append(blocks, b)
	}
	return blocks, nil
}

// confirm verifies suspect blocks while nothing changes them, and updates the report. It is the only
// source of alarms. The result is in order. The caller holds writing.
func (img *image) confirm(offsets []int64) ([]sums.Block, error) {
	if img.closed {
		return nil, fs.ErrClosed
	}
	offsets = slices.Compact(slices.Sorted(slices.Values(offsets)))
	report := img.damage.Load()

	// Most suspects were only being written when they were read.
	blocks, err := img.reread(offsets, false)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(blocks, sums.Block.IsDamaged) && !slices.ContainsFunc(offsets, report.Lists) {
		return blocks, nil
	}

	// The sync reports a write that the kernel has lost, and lets it drop the cached blocks.
	if err := img.sync(); err != nil {
		return nil, err
	}
	blocks, err = img.reread(offsets, true)
	if err != nil {
		return nil, err
	}

	next := report.With(blocks)
	for _, b := range blocks {
		if b.Want == sums.Lost {
			img.sums.Set(b.Offset, b.Want)
		}
	}
	if added := len(next.Damaged) - len(report.Damaged); added > 0 {
		first := blocks[slices.IndexFunc(blocks, sums.Block.IsDamaged)]
		img.log.Error("found damaged blocks in this node's copy", "blocks", added, "offset", first.Offset)
	}
	img.setDamage(next)
	return blocks, nil
}

// lockAndConfirm is like confirm, but acquires writing if there are any offsets.
func (img *image) lockAndConfirm(offsets []int64) ([]sums.Block, error) {
	if len(offsets) == 0 {
		return nil, nil
	}

	img.writing.Lock()
	defer img.writing.Unlock()

	return img.confirm(offsets)
}

// setDamage replaces the report, durably if the disk has room. The caller holds writing.
func (img *image) setDamage(report *sums.Report) {
	if report == img.damage.Load() && !img.damageUnsaved {
		return
	}

	err := img.saveDamage(report)
	img.damageUnsaved = err != nil
	if err != nil {
		// The old version may list a block that has been zeroed since. The sums still reveal the damage.
		removeErr := img.disk.Remove(damageFile)
		img.log.Warn("cannot store the list of damaged blocks", "err", errors.Join(err, removeErr))
	}

	img.damage.Store(report)
	img.changed()
}

// saveDamage stores a report. A new copy may not have a SumsFile yet, so saveDamage creates it. Without
// that file, loadDamage would take a block that is damaged by zeros for one that an older process has trimmed.
func (img *image) saveDamage(report *sums.Report) error {
	body, err := report.Encode()
	if err != nil {
		return err
	}
	if err := img.disk.WriteFile(damageFile, body); err != nil {
		return err
	}
	if len(report.Damaged) == 0 {
		return nil
	}

	// On a full disk, the report is still worth keeping.
	if file, err := img.openSums(); err == nil {
		_ = file.Close() // nothing was written
	}
	return nil
}

func (img *image) describeDamage() mirrorstate.Damage {
	report := img.damage.Load()
	return mirrorstate.Damage{
		Blocks:          int64(len(report.Damaged)),
		Offsets:         offsetsOf(report.Damaged),
		Repaired:        report.Repairs,
		RepairedOffsets: offsetsOf(report.Repaired),
		RepairedAt:      report.RepairedAt,
	}
}

// readVerified reads up to a chunk from the start of a block on, and returns its damaged blocks. The
// caller holds writing.
func (img *image) readVerified(p []byte, off int64) (damaged []sums.Block, err error) {
	counted := img.beginIO()
	defer img.endIO(counted)

	found := make([]sums.Sum, len(p)/sums.BlockSize)
	if img.data.NextData(off) < off+int64(len(p)) {
		if err := img.readBlocks(p, off, found); err != nil {
			return nil, err
		}
	} else {
		clear(p)
		for i := range found {
			found[i] = sums.Zeros
		}
	}

	suspects := offsetsOf(findDamage(off, img.sums.Range(off, len(found)), found))
	if len(suspects) == 0 {
		return nil, nil
	}
	blocks, err := img.confirm(suspects)
	if err != nil {
		return nil, err
	}

	// Only the cache may have been wrong.
	if err := img.readBlocks(p, off, found); err != nil {
		return nil, err
	}
	return onlyDamaged(blocks), nil
}

// findDamage compares the sums of the blocks from an offset on.
func findDamage(off int64, stored, found []sums.Sum) (damaged []sums.Block) {
	for i := range found {
		b := sums.Block{Offset: off + int64(i)*sums.BlockSize, Want: stored[i], Found: found[i]}
		if b.IsDamaged() {
			damaged = append(damaged, b)
		}
	}
	return damaged
}
