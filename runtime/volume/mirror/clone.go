package mirror

import (
	"cmp"
	"errors"
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

const (
	// cloneWindow is how many chunks a clone writes while the previous ones are synced. A flush of
	// another volume may have to wait for both.
	cloneWindow = 8
	// previewIdleRatio is the ratio of idle time to working time while production uses the disk.
	previewIdleRatio = 4
	// quietTime is how long after its last I/O production counts as using the disk.
	quietTime = 50 * time.Millisecond
)

// Errors of Clone.
var (
	ErrCloneNoRoom  = errors.New("the disk has no more room for previews")
	ErrCloneDropped = errors.New("the snapshot was dropped during the copy")
	ErrCloneStopped = errors.New("the source volume was stopped during the copy")
)

// A diskActivity tracks the I/O of a Pool's copies, except for those of previews.
type diskActivity struct {
	since   time.Time
	running atomic.Int32
	until   atomic.Int64 // when the disk becomes quiet, as a time.Duration after since
}

func (a *diskActivity) begin() { a.running.Add(1) }

func (a *diskActivity) end() {
	a.until.Store(int64(time.Since(a.since) + quietTime))
	a.running.Add(-1)
}

func (a *diskActivity) isBusy() bool {
	return a.running.Load() > 0 || time.Since(a.since) < time.Duration(a.until.Load())
}

// beginIO notes the start of an operation on the disk. The caller passes the result to endIO.
func (img *image) beginIO() (counted bool) {
	if img.policy().Preview {
		return false
	}
	img.pool.production.begin()
	return true
}

func (img *image) endIO(counted bool) {
	if counted {
		img.pool.production.end()
	}
}

// RoomForPreviews returns the bytes of a disk that previews may still take. The result may be negative.
func RoomForPreviews(d Disk) (int64, error) {
	free, err := d.Free()
	return previewsShare(free, d.Size()), err
}

// previewsShare returns the part of Disk.Free that previews may use on a disk of a size.
func previewsShare(free, size int64) int64 {
	return free + headroom.ForWrites(size) - headroom.ForPreviews(size)
}

// Clone durably copies the snapshot of a Hold into a sparse ImageFile on an empty target, for Adopt. It
// yields disk time and space to production, and ends when the Hold is released. After an error, the caller
// must delete the file. It verifies the data as a SnapshotReader does; see DamagedIn.
func (c *Copy) Clone(hold string, target Disk) error {
	err := c.clone(hold, target)
	switch {
	case errors.Is(err, undo.ErrNotFound), errors.Is(err, undo.ErrDamaged):
		return ErrCloneDropped
	case errors.Is(err, ErrClosed), errors.Is(err, fs.ErrClosed):
		return ErrCloneStopped
	case undo.IsDiskFull(err):
		return ErrCloneNoRoom
	}
	return err
}

func (c *Copy) clone(hold string, target Disk) error {
	snapshot, err := c.OpenSnapshot(hold)
	if err != nil {
		return err
	}
	img := snapshot.image

	file, err := target.Open(ImageFile)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // it was synced, or is discarded

	if err := file.Release(0, snapshot.Size()); err != nil {
		return err
	}

	img.pool.cloning.Lock()
	defer img.pool.cloning.Unlock()

	pacer := &clonePacer{source: img, hold: hold, target: target, file: file, resumed: time.Now()}
	copyErr := snapshot.source.CopyTo(file, snapshot, pacer.pace)
	syncErr := pacer.sync()
	return cmp.Or(copyErr, syncErr)
}

// A clonePacer decides when a clone continues. Its user holds Pool.cloning.
type clonePacer struct {
	source *image
	hold   string
	target Disk
	file   File

	resumed  time.Time  // when pace last returned
	unsynced int        // chunks since the start of the last sync
	syncing  chan error // receives the result of the sync in the background; nil once it is awaited
}

func (p *clonePacer) pace() error {
	if err := p.yield(); err != nil {
		return err
	}

	// Clones take turns and keep them while idle, so that the ratio holds for the whole node.
	p.source.pool.cloning.Unlock()
	p.source.pool.cloning.Lock()
	p.resumed = time.Now()
	p.unsynced++

	if _, held := p.source.backups.held.Load(p.hold); !held {
		return undo.ErrNotFound
	}

	room, err := RoomForPreviews(p.target)
	if err == nil && room < minRoom {
		return ErrCloneNoRoom
	}
	return err
}

// yield leaves the disk to production if that uses it, and otherwise only limits the unsynced data.
func (p *clonePacer) yield() error {
	if p.source.pool.production.isBusy() {
		err := p.sync()
		time.Sleep(time.Since(p.resumed) * previewIdleRatio)
		return err
	}
	if p.unsynced < cloneWindow {
		return nil
	}

	if err := p.awaitSync(); err != nil {
		return err
	}
	syncing := make(chan error, 1)
	p.syncing = syncing
	p.unsynced = 0
	go func() { syncing <- p.file.Sync() }()
	return nil
}

func (p *clonePacer) sync() error {
	if err := p.awaitSync(); err != nil {
		return err
	}
	p.unsynced = 0
	return p.file.Sync()
}

func (p *clonePacer) awaitSync() error {
	if p.syncing == nil {
		return nil
	}
	err := <-p.syncing
	p.syncing = nil
	return err
}
