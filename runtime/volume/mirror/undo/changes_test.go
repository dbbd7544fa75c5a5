package undo_test

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestSizesOfChangesMatchContent(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		const blocks = 4
		v := newVolume(t, blocks*block)

		for step := range 15 {
			off := rapid.IntRange(0, blocks-1).Draw(t, "block") * block
			switch rapid.IntRange(0, 5).Draw(t, "operation") {
			case 0:
				v.take(fmt.Sprint(step))
			case 1:
				v.zero(off, block)
			case 2:
				v.restart(v.disk.Crash)
			case 3:
				if ids := v.ids(); len(ids) > 0 {
					v.must(v.store.Delete(rapid.SampledFrom(ids).Draw(t, "snapshot")))
				}
			default:
				v.write(1, off, block)
			}
		}

		for _, info := range v.store.List() {
			reader, err := v.store.Reader(info.ID)
			v.must(err)
			changed, err := reader.Changed()
			v.must(err)

			// Each block holds only ones or only zeros.
			var oldData, newData int64
			for off := range changed {
				oldData += int64(v.snapshots[info.ID][off]) * block
				newData += int64(v.content[off]) * block
			}
			if info.OldData != oldData || info.NewData != newData {
				t.Fatalf("got %+v, want %d bytes of old data and %d of new", info, oldData, newData)
			}
		}
	})
}

// The batch spans two groups of records. It has holes, gaps, a saved block and a short last block.
func TestSavedBatchNeedsNoFurtherSync(t *testing.T) {
	t.Parallel()
	const size = 150*block + 4096
	v := newVolume(t, size)

	var offsets []int64
	for i := range 151 {
		if i%7 > 1 {
			v.write(byte(i), i*block, 4096)
		}
		if i%40 != 39 {
			offsets = append(offsets, int64(i*block))
		}
	}
	v.take("a")
	v.write(200, 5*block, block)

	before := v.syncs
	v.must(v.store.Save(offsets))
	for _, off := range offsets {
		v.zero(int(off), 4096)
	}
	if syncs := v.syncs - before; syncs != 1 {
		t.Errorf("the undo file was synced %d times, want once", syncs)
	}

	v.restart(v.disk.PowerOff)
	v.must(v.check("a"))
}
