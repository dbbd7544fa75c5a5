package mirror

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// backups is an image's state for backups. It is lost when the image is closed.
type backups struct {
	// held has the IDs of the snapshots that backups and transfers are reading. Any other snapshot
	// with mirrorstate.BackupPrefix is deleted.
	held sync.Map
	// damage has a *snapshotDamage for the ID of each Hold.
	damage sync.Map
	// written is nil until the first backup. It is set while image.writing is held.
	written atomic.Pointer[changes.Log]
}

// A Hold is a snapshot for a backup. Only the primaries have it, and their Status omits it. It exists
// until Release is called or the copies are closed, unless they drop it for lack of room.
type Hold struct {
	Time      time.Time
	Positions []changes.Position // of the snapshot, for each device

	id     string
	images []*image
}

// NewHold takes a snapshot of different volumes at one instant. It includes every write that completed
// before the call. The ID must have mirrorstate.BackupPrefix, and must never have been used.
func NewHold(id string, devices ...*Device) (*Hold, error) {
	if err := forAll(devices, (*Device).prepareHold); err != nil {
		return nil, err
	}

	if err := pauseWrites(devices); err != nil {
		return nil, err
	}
	return holdAndResume(id, devices)
}

// holdAndResume takes the snapshot of paused devices, and resumes their writes.
func holdAndResume(id string, devices []*Device) (*Hold, error) {
	defer resumeWrites(devices)

	if !mirrorstate.IsBackupSnapshot(id) {
		return nil, fmt.Errorf("%q is not a valid ID for the snapshot of a backup", id)
	}

	hold := &Hold{id: id}
	if err := hold.take(devices); err != nil {
		hold.Release()
		return nil, err
	}
	return hold, nil
}

// prepareHold checks that there is room for a snapshot, and leaves little to sync while writes are
// paused.
func (d *Device) prepareHold() error {
	free, err := d.primary.image.disk.Free()
	if err != nil {
		return err
	}
	if free < minRoom {
		return undo.ErrNoRoom
	}
	return d.primary.image.sync()
}

// take takes the snapshot. The caller holds image.writing of all devices.
func (h *Hold) take(devices []*Device) error {
	for _, d := range devices {
		if err := d.primary.checkReadable(); err != nil {
			return err
		}

		img := d.primary.image
		if _, exists := img.backups.held.LoadOrStore(h.id, true); exists {
			return undo.ErrExists
		}
		h.images = append(h.images, img)
		img.backups.damage.Store(h.id, &snapshotDamage{known: img.damage.Load()})

		img.backups.written.CompareAndSwap(nil, changes.NewLog())
		h.Positions = append(h.Positions, img.backups.written.Load().Mark())
	}

	h.Time = time.Now()
	return forAll(devices, func(d *Device) error {
		return d.primary.image.takeSnapshot(undo.Info{ID: h.id, Time: h.Time, Size: d.Size()})
	})
}

// Release has the snapshot deleted in the background.
func (h *Hold) Release() {
	for _, img := range h.images {
		img.backups.held.Delete(h.id)
		img.backups.damage.Delete(h.id)
		img.mergeDue.Notify()
	}
}

// deleteReleased deletes the snapshots of backups that have ended, including those from before a
// crash.
func (img *image) deleteReleased() error {
	for _, info := range img.data.List() {
		_, held := img.backups.held.Load(info.ID)
		if held || !mirrorstate.IsBackupSnapshot(info.ID) {
			continue
		}

		if err := img.data.Delete(info.ID); err != nil && !errors.Is(err, undo.ErrNotFound) {
			return err
		}
	}
	return nil
}

// recordChange records a change for the next backup. The caller holds writing.
func (img *image) recordChange(chg change) {
	written := img.backups.written.Load()
	if written == nil {
		return
	}
	if chg.data != nil {
		written.Record(chg.off, chg.n)
		return
	}

	// Zeroing a hole changes nothing, and a trim can cover most of a large device.
	end := chg.off + chg.n
	for off := img.data.NextData(chg.off); off < end; off = img.data.NextData(off + regionSize) {
		written.Record(off, min(regionSize, end-off))
	}
}

// Changes returns the parts of the device that may differ between the snapshots of two Holds. It
// returns nil if that is unknown, because they are not both from this copy since it was opened.
func (c *Copy) Changes(a, b changes.Position) *changes.Set {
	img, err := c.currentImage()
	if err != nil {
		return nil
	}

	written := img.backups.written.Load()
	if written == nil {
		return nil
	}
	return written.Between(a, b)
}
