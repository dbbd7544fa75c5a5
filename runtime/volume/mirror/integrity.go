package mirror

import (
	"errors"
	"io/fs"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// The files of a copy's stored checksums.
const (
	// SumsFile has the pages of package sums. Releases 0.5.0 and 0.6.0 write to the image without
	// updating it. They take it for an unused undo file, and so delete it when they open the copy.
	SumsFile     = undo.FilePrefix + "sums"
	damageFile   = "damage.json"
	replacedFile = "replaced"
)

// integrity is the state with which an image verifies its data. image.writing orders its changes.
type integrity struct {
	sums   *sums.Table
	damage atomic.Pointer[sums.Report]

	damageUnsaved bool
	// unsummed has the regions that had data but no sums when the image was opened, until a scrub has
	// read them. It is nil if there are none.
	unsummed bitmap
	closed   bool

	log     *slog.Logger
	changed func() // as in Config
}

// loadSums loads the sums and the known damage. The image is not in use yet.
func (img *image) loadSums() error {
	names, err := img.disk.List()
	if err != nil {
		return err
	}
	meta := img.meta.Load()
	intact := meta.Summed && meta.Size > 0 && slices.Contains(names, SumsFile)

	img.sums, err = sums.Load(sums.Config{
		OpenPages: img.openSums,
		Seals:     img.bits.File,
		Writing:   img.writing,
		SyncImage: img.sync,
		Failed:    img.fail,
	}, intact)
	if err != nil {
		return err
	}

	img.findUnsummed()
	return img.loadDamage(intact)
}

func (img *image) openSums() (sums.File, error) {
	if !img.meta.Load().Summed {
		if err := img.saveMeta(func(next *Meta) { next.Summed = true }); err != nil {
			return nil, err
		}
	}
	return img.disk.Open(SumsFile)
}

// findUnsummed sets unsummed. It makes no system call for a region with sums.
func (img *image) findUnsummed() {
	size := img.size()
	for region := 0; region < regions(size); region++ {
		if img.sums.IsSealed(region) {
			continue
		}

		next := img.data.NextData(regionStart(region))
		if next >= size {
			return
		}
		region = int(next / regionSize)
		if !img.sums.IsSealed(region) {
			img.unsummed = img.unsummed.grown(size)
			img.unsummed.set(region)
		}
	}
}

// loadDamage loads the report, without the blocks that have changed since. intact is false if they may
// have been zeroed unnoticed.
func (img *image) loadDamage(intact bool) error {
	body, err := img.disk.ReadFile(damageFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		img.log.Warn("cannot read the list of damaged blocks", "err", err)
	}
	report := sums.DecodeReport(body)
	img.damage.Store(report)

	var changed []sums.Block
	for _, b := range report.Damaged {
		found, err := img.readBlock(make([]byte, sums.BlockSize), b.Offset)
		if err != nil {
			return err
		}

		if found == b.Found && (intact || found != sums.Zeros) {
			img.sums.Set(b.Offset, b.Want) // its region may not have been sealed
		} else {
			changed = append(changed, sums.Block{Offset: b.Offset})
		}
	}
	img.setDamage(report.With(changed))
	return nil
}

// voidSums forgets all sums and the known damage. The caller holds writing.
func (img *image) voidSums() error {
	if err := img.sums.Void(); err != nil {
		return img.failOn(err)
	}

	if report := *img.damage.Load(); len(report.Damaged) > 0 {
		report.Damaged = nil
		img.setDamage(&report)
	}
	return nil
}

// closeSums ends all work on the sums. If seal is true, they survive. No role may be running.
func (img *image) closeSums(seal bool) {
	img.writing.Lock()
	img.closed = true
	img.writing.Unlock()

	img.sums.Close(seal)
}

// noteScrubbed records that a region has got the sums that it can get.
func (img *image) noteScrubbed(region int) {
	img.writing.Lock()
	defer img.writing.Unlock()

	if region >= img.unsummed.capacity() || !img.unsummed.has(region) {
		return
	}
	img.unsummed.unset(region)
	if isZero(img.unsummed) {
		img.unsummed = nil
	}
}

// regionsToCheck returns the regions of a device that lack sums or have damage.
func (img *image) regionsToCheck(size int64) bitmap {
	img.writing.Lock()
	todo := newBitmap(size).union(img.unsummed).truncated(size)
	img.writing.Unlock()

	for _, b := range img.damage.Load().In(0, size) {
		todo.set(int(b.Offset / regionSize))
	}
	return todo
}

func sumStart(off int64) int64 { return off / sums.BlockSize * sums.BlockSize }

func sumEnd(off int64) int64 { return sumStart(off + sums.BlockSize - 1) }

// sumPartialBlocks returns the blocks with a sum that a change overwrites only in part. Want is their
// sum afterwards. It is Lost if the old content is damaged, so that no write blesses the rest. ext4
// writes only whole blocks. The caller holds writing.
func (img *image) sumPartialBlocks(chg change) ([]sums.Block, error) {
	end := chg.off + chg.n

	var offsets []int64
	if chg.off%sums.BlockSize != 0 {
		offsets = append(offsets, sumStart(chg.off))
	}
	if end%sums.BlockSize != 0 {
		offsets = append(offsets, sumStart(end))
	}

	var blocks []sums.Block
	for _, off := range slices.Compact(offsets) {
		want := img.sums.Range(off, 1)[0]
		if want == sums.Unknown {
			continue
		}

		content := make([]byte, sums.BlockSize)
		found, err := img.readBlock(content, off)
		if err != nil {
			return nil, err
		}

		from := max(chg.off, off)
		part := content[from-off : min(end-off, sums.BlockSize)]
		clear(part)
		if chg.data != nil {
			copy(part, chg.data[from-chg.off:])
		}

		after := sums.Lost
		if found == want {
			after = sums.Of(content)
		}
		blocks = append(blocks, sums.Block{Offset: off, Want: after})
	}
	return blocks, nil
}

// recordSums updates the sums and the report after a change. partial is the result of sumPartialBlocks.
// The caller holds writing.
func (img *image) recordSums(chg change, partial []sums.Block) error {
	start := sumEnd(chg.off)
	end := sumStart(chg.off + chg.n)
	switch {
	case start >= end:
	case chg.data == nil:
		img.sums.RecordZeros(start, end)
	default:
		img.sums.Record(start, chg.data[start-chg.off:end-chg.off])
	}

	affected := offsetsOf(img.damage.Load().In(chg.off, chg.off+chg.n))
	for _, b := range partial {
		img.sums.Set(b.Offset, b.Want)
		if b.Want == sums.Lost {
			affected = append(affected, b.Offset)
		}
	}
	if len(affected) == 0 {
		return nil
	}

	_, err := img.confirm(affected)
	return err
}
