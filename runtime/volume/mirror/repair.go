package mirror

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
)

const (
	// repairBatch is the number of blocks in one opFetch or opRepair.
	repairBatch = chunkSize / sums.BlockSize
	// repairRetry is how often a primary asks the same mirror for the blocks that it could not repair.
	repairRetry = 10 * time.Minute
)

// goodBlocks has the content of blocks by their offsets.
type goodBlocks map[int64][]byte

// repair replaces damaged blocks, but only with content that matches their own stored sums. It first
// keeps what it replaces, and changes nothing if it cannot.
//
// The write bypasses the undo files. The volume's content does not change, and the snapshots that still
// read these blocks from the image need the repair too. replaced is called for each block, with writing
// held.
func (img *image) repair(good goodBlocks, replaced func(off int64)) error {
	if len(good) == 0 {
		return nil
	}

	img.writing.Lock()
	defer img.writing.Unlock()

	// confirm also syncs, so no held write can follow the repair.
	blocks, err := img.confirm(slices.Collect(maps.Keys(good)))
	if err != nil {
		return err
	}
	blocks = slices.DeleteFunc(onlyDamaged(blocks), func(b sums.Block) bool { return sums.Of(good[b.Offset]) != b.Want })
	if len(blocks) == 0 {
		return nil
	}

	if err := img.keepReplaced(blocks); err != nil {
		img.log.Warn("cannot keep the blocks that a repair would replace", "err", err)
		return nil
	}
	for _, b := range blocks {
		if err := img.replace(b.Offset, good[b.Offset]); err != nil {
			return err
		}
		replaced(b.Offset)
	}
	return img.finishRepair(blocks)
}

// keepReplaced durably stores the present content of some blocks. The caller holds writing.
func (img *image) keepReplaced(blocks []sums.Block) error {
	file, err := img.disk.Open(replacedFile)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // it was synced, or nothing is replaced

	content := make([]byte, sums.BlockSize)
	number := img.damage.Load().Replaced
	for i, b := range blocks {
		if _, err := img.readBlock(content, b.Offset); err != nil {
			return err
		}
		if err := sums.KeepReplaced(file, number+int64(i), b.Offset, content, time.Now()); err != nil {
			return err
		}
	}
	return file.Sync()
}

// replace overwrites a damaged block, unless that is a hole on a full disk. The caller holds writing.
func (img *image) replace(off int64, content []byte) error {
	chg := change{off: off, n: sums.BlockSize, data: content}
	if img.file.NextHole(off) < off+chg.n {
		img.space.units.remove(off, off+chg.n)
		err := img.allocate(chg)
		if errors.Is(err, errFull) {
			return nil
		}
		if err != nil {
			return err
		}
	}

	img.recordChange(chg) // the last backup may have the damage
	_, err := img.file.WriteAt(content, off)
	return img.failOn(err)
}

// finishRepair reads replaced blocks back from the disk, and reports those that are now sound. The
// caller holds writing.
func (img *image) finishRepair(before []sums.Block) error {
	if err := img.sync(); err != nil {
		return err
	}
	after, err := img.reread(offsetsOf(before), true)
	if err != nil {
		return err
	}

	var repaired []sums.Block
	for i, b := range after {
		if !b.IsDamaged() {
			repaired = append(repaired, before[i])
		}
	}
	if len(repaired) > 0 {
		img.log.Warn("repaired damaged blocks from another copy", "blocks", len(repaired), "offset", repaired[0].Offset)
	}

	img.setDamage(img.damage.Load().With(after).WithRepairs(repaired, len(before), time.Now()))
	return nil
}

// repairSources returns the streams from which the primary may repair its blocks. The caller holds mu.
func (p *primary) repairSources() (streams []*stream) {
	for _, peer := range p.peers {
		if peer.inSync && peer.stream != nil {
			streams = append(streams, peer.stream)
		}
	}
	return streams
}

// repair repairs the primary's damaged blocks from the mirrors that are in sync. It passes the correct
// content to found, which may be nil, even if the image cannot take it.
func (p *primary) repair(damaged []sums.Block, found func(off int64, content []byte)) error {
	for batch := range slices.Chunk(damaged, repairBatch) {
		good := p.fetchGood(batch)
		if err := p.image.repair(good, p.served.noteRepair); err != nil {
			return err
		}

		for off, content := range good {
			if found != nil {
				found(off, content)
			}
		}
	}
	return nil
}

// fetchGood returns the content that the mirrors have for some blocks, if it matches their Want.
func (p *primary) fetchGood(batch []sums.Block) goodBlocks {
	p.mu.Lock()
	sources := p.repairSources()
	p.mu.Unlock()

	good := goodBlocks{}
	for _, s := range sources {
		missing := slices.DeleteFunc(slices.Clone(batch), func(b sums.Block) bool {
			return good[b.Offset] != nil || b.Offset+sums.BlockSize > s.size
		})
		data, err := s.fetch(offsetsOf(missing))
		if err != nil {
			s.fail(err)
			continue
		}

		for i, b := range missing {
			if content := data[i*sums.BlockSize:][:sums.BlockSize]; sums.Of(content) == b.Want {
				good[b.Offset] = content
			}
		}
	}
	return good
}

// fetch returns the mirror's content of up to repairBatch blocks.
func (s *stream) fetch(offsets []int64) ([]byte, error) {
	if len(offsets) == 0 {
		return nil, nil
	}
	if !s.fetching.LockContext(s.ctx) {
		return nil, context.Cause(s.ctx)
	}
	defer s.fetching.Unlock()

	f := frame{op: opFetch}
	for _, off := range offsets {
		f.data = binary.BigEndian.AppendUint64(f.data, uint64(off))
	}
	s.primary.changeState(func() { s.enqueue(f) })

	select {
	case data := <-s.fetched:
		if len(data) != len(offsets)*sums.BlockSize {
			return nil, fmt.Errorf("%w: %d bytes answer a request for %d blocks", errProtocol, len(data), len(offsets))
		}
		return data, nil
	case <-s.ctx.Done():
		return nil, context.Cause(s.ctx)
	}
}

// retryRepairs starts to repair the known damage if a mirror has not been asked for it recently.
func (p *primary) retryRepairs() {
	damaged := p.image.damage.Load().Damaged
	if len(damaged) == 0 || !p.repairing.TryLock() {
		return
	}

	due := false
	p.mu.Lock()
	for _, s := range p.repairSources() {
		if time.Since(s.askedAt) >= repairRetry {
			s.askedAt = time.Now()
			due = true
		}
	}
	p.mu.Unlock()
	if !due {
		p.repairing.Unlock()
		return
	}

	p.tasks.Go(func() {
		defer p.repairing.Unlock()
		_ = p.repair(damaged, nil) // an error ends the role
	})
}

// repairMirror sends the primary's content of the mirror's damaged blocks, if it matches their Want. It
// reports whether there was any.
func (s *stream) repairMirror(damaged []sums.Block) (sent bool, err error) {
	content := make([]byte, sums.BlockSize)
	for batch := range slices.Chunk(damaged, repairBatch) {
		f := frame{op: opRepair}
		for _, b := range batch {
			found, err := s.primary.image.readBlock(content, b.Offset)
			if err != nil {
				return sent, err
			}
			if found == b.Want && found.IsContent() && b.Offset+sums.BlockSize <= s.size {
				f.data = binary.BigEndian.AppendUint64(f.data, uint64(b.Offset))
				f.data = append(f.data, content...)
			}
		}
		if len(f.data) == 0 {
			continue
		}

		// A write may overtake this frame. The mirror then finds that the sum no longer matches.
		sent = true
		s.primary.changeState(func() { s.enqueue(f) })
		if err := s.drain(); err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// checkBlock returns the offset of a block with a stored sum, which a frame has named.
func (r *receiver) checkBlock(off uint64) (int64, error) {
	if off%sums.BlockSize != 0 || off >= uint64(sumStart(r.size)) {
		return 0, fmt.Errorf("%w: offset %d is not that of a block of the volume", errProtocol, off)
	}
	return int64(off), nil
}

// handleFetch returns the answer to an opFetch. The primary verifies the blocks.
func (r *receiver) handleFetch(f frame) (frame, error) {
	count := len(f.data) / offsetSize
	if len(f.data)%offsetSize != 0 || count > repairBatch {
		return frame{}, fmt.Errorf("%w: a request for blocks has %d bytes", errProtocol, len(f.data))
	}

	reply := frame{op: opFetched, data: make([]byte, count*sums.BlockSize)}
	for i := range count {
		off, err := r.checkBlock(binary.BigEndian.Uint64(f.data[i*offsetSize:]))
		if err != nil {
			return frame{}, err
		}
		if _, err := r.image.readBlock(reply.data[i*sums.BlockSize:][:sums.BlockSize], off); err != nil {
			return frame{}, err
		}
	}
	return reply, nil
}

// handleRepair carries out an opRepair.
func (r *receiver) handleRepair(f frame) error {
	const entrySize = offsetSize + sums.BlockSize
	if len(f.data)%entrySize != 0 || len(f.data) > repairBatch*entrySize {
		return fmt.Errorf("%w: a repair of %d bytes", errProtocol, len(f.data))
	}

	good := goodBlocks{}
	for entry := range slices.Chunk(f.data, entrySize) {
		off, err := r.checkBlock(binary.BigEndian.Uint64(entry))
		if err != nil {
			return err
		}
		good[off] = entry[offsetSize:]
	}
	return r.image.repair(good, func(int64) {})
}
