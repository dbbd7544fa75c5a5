package mirror

import (
	"crypto/rand"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// storeStart returns the start with which the copy requests an epoch, once that is durable. All
// requests for one epoch share it, because that of an earlier process can still be committed.
func (img *image) storeStart(epoch uint64) (mirrorstate.Start, error) {
	if claimed := img.meta.Load().Claimed; claimed.Epoch == epoch {
		return claimed, nil
	}

	start := mirrorstate.Start{Epoch: epoch, ID: rand.Text()}
	err := img.saveMeta(func(next *Meta) { next.Claimed = start })
	return start, err
}

// hasForgottenStart reports whether a newer record has a start of this copy that its disk lacks. No
// power loss can cause that.
func (m *Meta) hasForgottenStart(record mirrorstate.Record) bool {
	started := record.Member(m.Image).Started

	// The stored record covers the starts up to its epoch, also if release 0.4.0 has dropped Claimed.
	if started.Epoch <= m.Record.Epoch {
		return false
	}
	return started != m.Claimed
}

// storeRecord stores a newer record. It decides first whether the disk was restored, because the
// record replaces the evidence.
func (c *Copy) storeRecord(img *image, record mirrorstate.Record) error {
	meta := img.meta.Load()
	restored := !meta.Blank && meta.hasForgottenStart(record)
	forced := record.IsForced() && record.Primary == meta.Image

	if restored {
		c.log.Warn("this node's disk was restored to an earlier state; its copy may lack writes")
		c.stopRole() // a primary may be proposing on the basis of the restored record

		// The other members have cleared the bits of the writes that this copy has lost.
		if err := img.markAllDirty(); err != nil {
			return err
		}
	}

	return img.saveMeta(func(next *Meta) {
		if !next.hasServed(record) {
			next.Served = ""
		}
		next.Record = record
		next.Restored = (next.Restored || restored) && !forced && !next.Blank
	})
}

// markAllDirty durably sets the bits of all regions.
func (img *image) markAllDirty() error {
	img.writing.Lock()
	defer img.writing.Unlock()

	return img.saveBitmap(fullBitmap(img.size()))
}
