package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// Errors of Cut.
var (
	ErrSlowWrite = errors.New("a write to the volume does not complete")
)

// Cut takes a snapshot of different volumes at one instant. It includes every write that completed
// before the call. When Cut returns, each copy that is in sync has stored the snapshot, unless it
// lacked the space or has just finished a resync; its Snapshots show which.
//
// The ID must never have been used for these volumes. After an error, some copies may have the
// snapshot.
func Cut(id string, devices ...*Device) error {
	if err := FlushAll(devices...); err != nil {
		return err
	}
	if err := pauseWrites(devices); err != nil {
		return err
	}
	return cutAndResume(id, devices)
}

// FlushAll flushes the devices, so that a snapshot has little to sync while writes are paused.
func FlushAll(devices ...*Device) error { return forAll(devices, (*Device).flushRequired) }

// cutAndResume takes a snapshot of paused devices, resumes their writes, and waits for the mirrors.
func cutAndResume(id string, devices []*Device) error {
	err := cutTogether(id, devices)
	resumeWrites(devices)
	if err != nil {
		return err
	}
	return forAll(devices, func(d *Device) error { return d.primary.awaitMirrors() })
}

// forAll calls do for all devices at once.
func forAll(devices []*Device, do func(*Device) error) error {
	errs := make([]error, len(devices))

	var tasks sync.WaitGroup
	for i, d := range devices {
		tasks.Go(func() { errs[i] = do(d) })
	}
	tasks.Wait()

	return errors.Join(errs...)
}

// cutTogether takes the snapshot on each device. The caller holds image.writing of all.
func cutTogether(id string, devices []*Device) error {
	if id == "" || mirrorstate.IsResyncSnapshot(id) || mirrorstate.IsBackupSnapshot(id) {
		return fmt.Errorf("%q is not a valid ID for a snapshot", id)
	}
	for _, d := range devices {
		if err := d.primary.checkCut(id); err != nil {
			return err
		}
	}

	now := time.Now()
	return forAll(devices, func(d *Device) error {
		return d.primary.cut(undo.Info{ID: id, Time: now})
	})
}

// checkReadable returns an error unless the image holds the volume's data. The caller holds
// image.writing.
func (p *primary) checkReadable() error {
	if err := context.Cause(p.ctx); err != nil {
		return err
	}
	if p.image.isReverting() {
		return ErrReverting
	}
	return nil
}

// checkCut returns an error unless the volume can take a snapshot. The caller holds image.writing.
func (p *primary) checkCut(id string) error {
	if err := p.checkReadable(); err != nil {
		return err
	}
	return p.image.checkNewSnapshot(id)
}

// cut takes a snapshot here, and on each mirror whose stream has made it equal. The caller holds
// image.writing.
func (p *primary) cut(info undo.Info) error {
	p.mu.Lock()
	info.Size = p.size
	f, err := cutFrame(info)
	for _, peer := range p.peers {
		if err == nil && peer.hasSynced() {
			peer.stream.enqueue(f)
		}
	}
	p.mu.Unlock()
	if err != nil {
		return err
	}

	defer p.copy.cfg.Changed()
	return p.image.takeSnapshot(info)
}

// awaitMirrors waits until each mirror that is in sync has applied all frames so far.
func (p *primary) awaitMirrors() error {
	p.mu.Lock()
	p.written++ // forces a flush
	p.mu.Unlock()

	return p.flush((*peer).required)
}

func cutFrame(info undo.Info) (frame, error) {
	data, err := json.Marshal(info)
	return frame{op: opCut, data: data}, err
}

// handleCut takes the snapshot of an opCut. If that fails, the mirror continues without it.
func (r *receiver) handleCut(f frame) error {
	var info undo.Info
	if err := json.Unmarshal(f.data, &info); err != nil {
		return fmt.Errorf("%w: a cut: %w", errProtocol, err)
	}
	if !r.synced || info.Size != r.size {
		return fmt.Errorf("%w: a cut during a resync, or with another size", errProtocol)
	}

	r.image.writing.Lock()
	err := r.image.takeSnapshot(info)
	r.image.writing.Unlock()

	if err != nil {
		r.copy.reportLost(info.ID, err)
	}
	r.image.mergeDue.Notify() // it may be the base of a transfer that has ended
	r.copy.cfg.Changed()
	return nil
}
