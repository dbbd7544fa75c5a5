package mirror

import (
	"slices"

	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
)

// findSavedDamage returns the parts of a saved block that were already damaged when a write to another
// part saved it. A revert must not write them, or the damage would reach all copies with a valid sum.
// current is the image's content of the block.
//
// Such a part is recognized if the image still has the same wrong content, or has been repaired from it.
// Zeros prove nothing, because they may have been the correct content at the time of the snapshot.
func (img *image) findSavedDamage(saved, current []byte, off int64) (offsets []int64) {
	repaired := img.damage.Load().Repaired

	for i, want := range img.sums.Range(off, len(saved)/sums.BlockSize) {
		b := sums.Block{
			Offset: off + int64(i)*sums.BlockSize,
			Want:   want,
			Found:  sums.Of(saved[i*sums.BlockSize:][:sums.BlockSize]),
		}
		if !b.IsDamaged() || b.Found == sums.Zeros {
			continue
		}

		stillDamaged := sums.Of(current[i*sums.BlockSize:][:sums.BlockSize]) == b.Found
		if stillDamaged || slices.Contains(repaired, b) {
			offsets = append(offsets, b.Offset)
		}
	}
	return offsets
}

// restoreAround writes a saved block without the parts at some offsets, and reports their damage.
func (d *Device) restoreAround(saved []byte, off int64, damaged []int64) error {
	for part := range slices.Chunk(saved, sums.BlockSize) {
		if !slices.Contains(damaged, off) {
			if err := d.write(change{off: off, n: int64(len(part)), data: part}); err != nil {
				d.End(err) // as in revertBatch.apply
				return err
			}
		}
		off += sums.BlockSize
	}

	_, err := d.primary.image.lockAndConfirm(damaged)
	return err
}
