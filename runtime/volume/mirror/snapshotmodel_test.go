package mirror_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// A cut holds the values that each sector of a snapshot may have, by offset. There are several if
// the sector was written during the cut. The first read on any copy decides among them.
type cut map[int64][]uint64

func (c cut) values(off int64) []uint64 {
	if values, ok := c[off]; ok {
		return values
	}
	return []uint64{0}
}

// cut takes a snapshot, and returns its ID even after an error.
func (w writer) cut() (string, error) {
	allowed := cut{}
	var id string
	w.locked(func() {
		for off, h := range w.model.sectors {
			allowed[off] = w.pod.mayRead(off, h)
		}

		id = fmt.Sprint("s", len(w.model.cuts))
		w.model.cuts[id] = allowed
		w.pod.openCuts[id] = allowed
	})

	err := mirror.Cut(id, w.device)
	w.tracef("epoch %d cut %s: %v", w.epoch, id, err)

	w.locked(func() { delete(w.pod.openCuts, id) })
	return id, err
}

// mayRead returns the values that the Pod could read from a sector now.
func (p *pod) mayRead(off int64, h *history) []uint64 {
	values := slices.Clone(p.writing[off])
	if known, ok := p.known[off]; ok {
		return append(values, known.value)
	}

	values = append(values, 0, h.flushed.value)
	for _, v := range h.later {
		values = append(values, v.value)
	}
	return values
}

// startWrite allows a value in the snapshots that are taken before the write completes.
func (p *pod) startWrite(off int64, value uint64) {
	p.writing[off] = append(p.writing[off], value)
	for _, allowed := range p.openCuts {
		allowed[off] = append(allowed.values(off), value)
	}
}

// audit checks and deletes the snapshots of one process, until that stops.
func (c *cluster) audit(ctx context.Context, n *node, p *process) {
	for sleep(ctx, c.upTo(3*time.Second)) {
		snapshots, err := p.copy.Snapshots()
		if err != nil {
			continue
		}

		c.checkNoneVanished(n, p, snapshots.List)
		if len(snapshots.List) == 0 {
			continue
		}

		id := snapshots.List[c.intN(len(snapshots.List))].ID
		if isScrubSnapshot(id) {
			c.checkScrubHadCause(n, p, id)
			continue // damageMirror checks and deletes it
		}
		c.checkSnapshot(n, p, id)

		if c.intN(12) < len(snapshots.List) && !c.keepSnapshots.Load() {
			c.locked(func() { delete(n.listed, id) })
			err := p.copy.DeleteSnapshot(id)
			c.tracef("%s deletes %s: %v", n.name, id, err)
		}
	}
}

// checkNoneVanished checks that a node still has the snapshots that it has listed before.
func (c *cluster) checkNoneVanished(n *node, p *process, list []undo.Info) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if n.process != p {
		return
	}

	listed := map[string]bool{}
	for _, info := range list {
		if !mirrorstate.IsBackupSnapshot(info.ID) {
			listed[info.ID] = true
		}
	}
	for id := range n.listed {
		if !listed[id] && !n.mayLoseSnapshots {
			c.t.Errorf("violation: at %v, %s has lost snapshot %s without a cause", c.now(), n.name, id)
		}
	}
	n.listed = listed
}

// checkSnapshot compares a copy's snapshot with the model.
func (c *cluster) checkSnapshot(n *node, p *process, id string) {
	reader, err := p.copy.OpenSnapshot(id)
	if err != nil || isLocalSnapshot(id) {
		return
	}

	var sectors []int64
	c.locked(func() { sectors = c.model.all() })

	data := make([]byte, sectorSize)
	for _, off := range sectors {
		if off >= reader.Size() {
			continue
		}

		_, err := reader.ReadAt(data, off)
		value := binary.BigEndian.Uint64(data)

		c.mu.Lock()
		allowed := c.model.cuts[id]
		values := allowed.values(off)
		damagedWithoutCause := errors.Is(err, undo.ErrDamaged) && !n.mayLoseSnapshots
		wrong := err == nil && (!slices.Contains(values, value) || !bytes.Equal(data, fill(value, sectorSize)))
		if err == nil {
			allowed[off] = []uint64{value}
		}
		c.mu.Unlock()

		if damagedWithoutCause || wrong {
			c.t.Errorf("violation: at %v, %s read %d (%v) at offset %d of snapshot %s, want one of %v",
				c.now(), n.name, value, err, off, id, values)
		}
		if err != nil || wrong {
			return
		}
	}
}

// checkAllSnapshots compares every snapshot on every node with the model.
func (c *cluster) checkAllSnapshots() {
	for _, n := range c.nodes {
		var p *process
		c.locked(func() { p = n.process })

		snapshots, _ := p.copy.Snapshots()
		for _, info := range snapshots.List {
			c.checkSnapshot(n, p, info.ID)
		}
	}
}

// A revert is what the leader would record about a revert until that is complete.
type revert struct {
	target undo.Info
	before string // the ID of a snapshot of the state before the revert, once that exists
}

// requestRevert restarts the device. Its next user first reverts it to a random snapshot.
func (c *cluster) requestRevert() {
	d := c.device()
	if d == nil {
		return
	}

	snapshots, _ := c.copyOn(c.primary()).Snapshots()
	isLocal := func(info undo.Info) bool { return isLocalSnapshot(info.ID) }
	candidates := slices.DeleteFunc(snapshots.List, isLocal)
	if len(candidates) == 0 || c.pendingRevert() != nil {
		return
	}

	target := candidates[c.intN(len(candidates))]
	c.tracef("revert to %s", target.ID)
	c.locked(func() { c.model.revert = &revert{target: target} })
	d.End(errors.New("the test reverts the volume"))
}

func (c *cluster) pendingRevert() *revert {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.model.revert
}

var errEpochEnded = errors.New("the record has a later epoch")

// inEpoch calls apply with the mutex held, unless the record has a later epoch than the writer.
func (w writer) inEpoch(apply func()) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.leader.record.Epoch != w.epoch {
		return errEpochEnded
	}
	apply()
	return nil
}

// awaitRevert completes a pending revert. It returns false if the epoch ends first.
func (w writer) awaitRevert(ctx context.Context) bool {
	for !ended(w.device) {
		err := w.tryRevert()
		if err == nil {
			return true
		}

		w.tracef("epoch %d cannot revert: %v", w.epoch, err)
		if !sleep(ctx, 500*time.Millisecond) {
			break
		}
	}
	return false
}

func (w writer) tryRevert() error {
	snapshots, err := w.pod.process.copy.Snapshots()
	if err != nil {
		return err
	}
	marked := len(snapshots.Reverting) > 0

	pending := w.pendingRevert()
	if pending == nil || pending.before == "" {
		if marked {
			// Repeating that revert would discard the writes since.
			err := w.inEpoch(func() { w.t.Errorf("violation: epoch %d has the mark of a completed revert", w.epoch) })
			return errors.Join(err, mirror.ErrReverting)
		}
		if pending == nil {
			return nil
		}
		return w.saveStateBefore(pending)
	}

	if !marked {
		if err := w.checkReverted(pending, pending.target.ID, pending.before); err != nil {
			return err
		}
	}

	has := func(id string) bool {
		return slices.ContainsFunc(snapshots.List, func(info undo.Info) bool { return info.ID == id })
	}
	switch {
	case has(pending.target.ID) && has(pending.before):
		err = w.revertTo(pending, pending.target.ID, pending.before)
	case has(pending.target.ID):
		err = w.revertTo(pending, pending.target.ID, pending.target.ID)
	case has(pending.before):
		err = w.revertTo(pending, pending.before, pending.before)
	case marked:
		w.t.Errorf("violation: epoch %d leads with a mark and neither snapshot", w.epoch)
		err = mirror.ErrReverting
	}
	if err != nil {
		return err
	}
	return w.inEpoch(func() { w.model.revert = nil })
}

// saveStateBefore takes the snapshot with which a revert starts, and then continues the revert. It
// abandons the revert if there can be no snapshot.
func (w writer) saveStateBefore(pending *revert) error {
	if err := w.readAll(); err != nil {
		return err
	}
	if err := w.flush(); err != nil {
		return err
	}

	before, cutErr := w.cut()
	next := &revert{target: pending.target, before: before}
	if cutErr != nil {
		next = nil
	}
	if err := w.inEpoch(func() { w.model.revert = next }); err != nil {
		return err
	}
	return w.tryRevert()
}

func (w writer) revertTo(pending *revert, target, fallback string) error {
	w.locked(func() {
		clear(w.pod.known)
		for _, off := range w.model.all() {
			for _, value := range w.model.valuesAfter(pending, target, off) {
				w.model.add(off, w.epoch, value)
			}
		}
	})

	if err := w.device.Revert(target, fallback); err != nil {
		return err
	}
	w.tracef("epoch %d has reverted to %s", w.epoch, target)
	w.locked(func() { w.model.reverts++ })

	return w.checkReverted(pending, target)
}

// valuesAfter returns the values that a sector may have when a revert has ended with a snapshot.
func (m *model) valuesAfter(r *revert, id string, off int64) []uint64 {
	if off >= r.target.Size {
		id = r.before
	}
	return m.cuts[id].values(off)
}

// checkReverted checks that the whole device matches one of the snapshots of a revert.
func (w writer) checkReverted(pending *revert, ids ...string) error {
	if err := w.readAll(); err != nil {
		return err
	}

	return w.inEpoch(func() {
		known := maps.Clone(w.pod.known)
		matches := func(id string) bool {
			for off, v := range known {
				if !slices.Contains(w.model.valuesAfter(pending, id, off), v.value) {
					return false
				}
			}
			return true
		}

		if !slices.ContainsFunc(ids, matches) {
			w.t.Errorf("violation: the device of epoch %d matches none of the snapshots %v", w.epoch, ids)
		}
	})
}
