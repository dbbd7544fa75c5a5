package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/text/bytesize"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// ErrReverting means that a revert is running, or was interrupted and has not been completed.
var ErrReverting = errors.New("the volume is being reverted")

// Revert returns the device to the snapshot target. Its time depends on the amount of data that has
// changed since. The device must not be in use. The range beyond the snapshot's size is unchanged.
//
// fallback is a snapshot of the state before the revert. After a failure, a copy may hold a mixture
// of the two. Its device then refuses all I/O until Revert has been called with either as the
// target; see Snapshots.Reverting. To start a revert without a way back, pass the target twice.
func (d *Device) Revert(target, fallback string) error {
	p := d.primary
	if !p.image.reverting.TryLock() {
		return ErrReverting
	}
	defer p.image.reverting.Unlock()

	source, err := p.startRevert(target, fallback)
	if err != nil {
		return err
	}

	if err := d.writeBack(source); err != nil {
		return fmt.Errorf("revert to snapshot %s: %w", target, err)
	}
	if err := d.flushRequired(); err != nil {
		return err
	}

	if err := p.finishRevert(); err != nil {
		return err
	}
	return p.awaitMirrors()
}

// startRevert marks all connected copies, which pins both snapshots. It returns the target.
func (p *primary) startRevert(target, fallback string) (*undo.Reader, error) {
	p.image.writing.Lock()
	defer p.image.writing.Unlock()

	source, err := p.image.data.Reader(target)
	if err != nil {
		return nil, err
	}

	previous := p.image.meta.Load().Reverting
	required := []string{target}
	if len(previous) == 0 {
		required = append(required, fallback)
	}
	if continues := len(previous) > 0 && previous[0] == target; !continues {
		if err := p.image.checkRoomToRevert(source); err != nil {
			return nil, err
		}
	}
	if err := p.image.requireSnapshots(required); err != nil {
		return nil, err
	}

	if err := p.setMark([]string{target, fallback}); err != nil {
		return nil, err
	}

	// A snapshot can be dropped until the mark pins it.
	if err := p.image.requireSnapshots(required); err != nil {
		markErr := p.setMark(previous)
		return nil, errors.Join(err, markErr)
	}
	return source, nil
}

func (img *image) requireSnapshots(ids []string) error {
	for _, id := range ids {
		if !img.hasSnapshot(id) {
			return fmt.Errorf("snapshot %s: %w", id, undo.ErrNotFound)
		}
	}
	return nil
}

// finishRevert clears the mark. The reverted data must be durable.
func (p *primary) finishRevert() error {
	p.image.writing.Lock()
	defer p.image.writing.Unlock()

	return p.setMark(nil)
}

// VerifySnapshot reads all that a revert to a snapshot would write. A revert without a way back must not
// find any damage after it has started.
func (d *Device) VerifySnapshot(id string) error {
	source, err := d.primary.image.data.Reader(id)
	if err != nil {
		return err
	}
	plan, err := source.PlanRevert()
	if err != nil {
		return err
	}
	return plan.Verify()
}

// roomFor returns the free space that a revert needs. In a thin copy, new data only moves from the image
// to an undo file, one run at a time.
func (img *image) roomFor(growth undo.Growth) int64 {
	if !img.isThin() {
		return growth.Saved
	}
	return max(0, growth.Saved+growth.Image) + min(growth.Saved, maxZeroRun)
}

func (img *image) describeSnapshot(info undo.Info) mirrorstate.Snapshot {
	growth := info.RevertGrowth()
	return mirrorstate.Snapshot{
		ID:            info.ID,
		Time:          info.Time,
		Bytes:         info.Bytes,
		Changed:       info.Changed,
		RoomToRevert:  img.roomFor(growth),
		RoomToDiscard: img.roomFor(undo.Growth{Image: growth.Image}),
	}
}

// checkRoomToRevert returns undo.ErrNoRoom if a revert does not fit.
func (img *image) checkRoomToRevert(source *undo.Reader) error {
	plan, err := source.PlanRevert()
	if err != nil {
		return err
	}
	spare, err := img.disk.Spare()
	if err != nil {
		return err
	}

	if needed := img.roomFor(plan.Growth()); needed > max(0, spare) {
		return fmt.Errorf("%w; %s more is needed", undo.ErrNoRoom, bytesize.BinaryWithUnit(needed-spare))
	}
	return nil
}

// saveMark changes Meta.Reverting, and grants a loan for that revert. The caller holds writing.
func (img *image) saveMark(snapshots []string) error {
	id := cmp.Or(revertID(snapshots), revertID(img.meta.Load().Reverting))
	return img.saveMeta(func(next *Meta) {
		next.Reverting = snapshots
		img.grantLoan(next, id)
	})
}

// setMark changes Meta.Reverting here and on the connected mirrors. The caller holds image.writing.
func (p *primary) setMark(snapshots []string) error {
	if err := context.Cause(p.ctx); err != nil {
		return err
	}
	if err := p.image.saveMark(snapshots); err != nil {
		return err
	}

	p.mu.Lock()
	for _, peer := range p.peers {
		if peer.stream != nil {
			peer.stream.sendMark()
		}
	}
	p.mu.Unlock()

	p.copy.cfg.Changed()
	return nil
}

// sendMark gives the mirror the primary's Meta.Reverting. A mirror gets a mark at once, but keeps
// one until its resync is complete. The caller holds the image's writing lock and primary.mu.
func (s *stream) sendMark() {
	snapshots := s.primary.image.meta.Load().Reverting
	marked := len(snapshots) > 0

	if !marked && !s.synced {
		return
	}

	data, err := json.Marshal(snapshots)
	if err != nil {
		s.close(err)
		return
	}
	s.enqueue(frame{op: opMark, data: data})
}

// handleMark stores the mark of an opMark.
func (r *receiver) handleMark(f frame) error {
	var snapshots []string
	if err := json.Unmarshal(f.data, &snapshots); err != nil {
		return fmt.Errorf("%w: a mark: %w", errProtocol, err)
	}
	return r.storeMark(snapshots)
}

// storeMark changes Meta.Reverting on a mirror.
func (r *receiver) storeMark(snapshots []string) error {
	if slices.Equal(snapshots, r.image.meta.Load().Reverting) {
		return nil
	}

	if !r.synced {
		if err := r.markPartial(); err != nil {
			return err
		}
	}

	// A copy without a mark must hold one state, also after a power loss.
	if err := r.image.sync(); err != nil {
		return err
	}

	r.image.writing.Lock()
	defer r.image.writing.Unlock()

	defer r.copy.cfg.Changed()
	return r.image.saveMark(snapshots)
}

func (img *image) isReverting() bool { return len(img.meta.Load().Reverting) > 0 }

// isStranded reports whether the image may hold a mixture of two states, and has no snapshot to
// return to. After a forced failover, it can also return to the one from before its resync.
func (img *image) isStranded() bool {
	meta := img.meta.Load()
	if len(meta.Reverting) == 0 || slices.ContainsFunc(meta.Reverting, img.hasSnapshot) {
		return false
	}
	return !img.hasResyncSnapshot()
}
