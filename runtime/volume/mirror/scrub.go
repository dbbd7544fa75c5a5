package mirror

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

const (
	// maxOffsets is the number of differing blocks whose offsets a scrub reports.
	maxOffsets = 32
	// scrubRetry is how often a scrub returns to the regions that it could not repair.
	scrubRetry = 10 * time.Minute
	// minScrubRoom is the free space that a mirror needs before a scrub overwrites a region. With
	// less, the repair or the next writes would drop the snapshot.
	minScrubRoom = 16 * regionSize
	// maxScrubSnapshotAge is how long a scrub relies on one snapshot. An older one lacks too many
	// writes, and expires too soon.
	maxScrubSnapshotAge = 24 * time.Hour
)

// disputed is the Differences.Problem of the blocks that maskDisputed finds.
const disputed = "only the mirror has a checksum for these blocks, and the primary's data does not match it"

// A scrubber is the state of one scrub.
type scrubber struct {
	*stream

	complete bool    // it covers all regions
	todo     bitmap  // the regions that are not known to be equal
	offsets  []int64 // of the first blocks that differed

	// These fields describe the current pass over todo.
	unrepaired int64
	refusal    string
}

// scrubPeriodically compares the regions that lack sums or have damage, and then all data at every
// scrubInterval, until the stream ends.
func (s *stream) scrubPeriodically(sinceLast time.Duration) error {
	if sinceLast < 0 || sinceLast > maxScrubAge { // the mirror was blank, or its clock was wrong
		sinceLast = 0
	}
	due := time.Now().Add(scrubInterval - sinceLast)

	if !sleep(s.ctx, minScrubDelay) {
		return context.Cause(s.ctx)
	}
	todo, err := s.regionsToCheck()
	if err != nil {
		return err
	}

	sc := &scrubber{stream: s, todo: todo}
	for {
		// A region that cannot be repaired must not stop the scrubs of the others.
		requested := s.primary.image.meta.Load().ScrubDue && !sc.complete
		if requested || !time.Now().Before(due) {
			due = time.Now().Add(scrubInterval)
			sc.complete = true
			sc.todo = fullBitmap(s.size).truncated(s.size)
		}

		if sc.todo.count() > 0 {
			if err := sc.runPass(); err != nil {
				return err
			}
		}

		delay := scrubRetry
		if sc.todo.count() == 0 {
			if sc.complete {
				due = time.Now().Add(scrubInterval)
			}
			if err := sc.finish(); err != nil {
				return err
			}
			sc = &scrubber{stream: s}
			delay = time.Until(due)
		}
		if !sc.wait(delay) {
			return context.Cause(s.ctx)
		}
	}
}

// wait is like sleep, but also ends when a scrub is requested, unless one is running.
func (sc *scrubber) wait(delay time.Duration) bool {
	if sc.complete {
		return sleep(sc.ctx, delay)
	}

	select {
	case <-sc.ctx.Done():
		return false
	case <-sc.scrubDue.C():
	case <-time.After(delay):
	}
	return true
}

// wakeScrubs passes Meta.ScrubDue to the streams.
func (p *primary) wakeScrubs() {
	if !p.image.meta.Load().ScrubDue {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	for _, peer := range p.peers {
		if peer.stream != nil {
			peer.stream.scrubDue.Notify()
		}
	}
}

// finish records a complete scrub on both copies.
func (sc *scrubber) finish() error {
	if !sc.complete {
		return nil
	}

	sc.settle(stageScrubbed, nil)
	return sc.primary.markScrubbed()
}

// scrubInTurn paces scrubRegion. A pass for missing sums follows an upgrade, and so yields more.
func (sc *scrubber) scrubInTurn(region int) error {
	if sc.complete {
		return sc.compareInTurn(sc.scrubRegion, region, scrubWorkRatio)
	}
	return sc.primary.inBackground(sc.ctx, func() error { return sc.scrubRegion(region) })
}

// runPass scrubs each region in todo once, and reports what remains unrepaired.
func (sc *scrubber) runPass() error {
	p := sc.primary

	sc.unrepaired = 0
	sc.refusal = ""
	for region := range sc.todo.all() {
		if err := sc.scrubInTurn(region); err != nil {
			return err
		}
	}

	if sc.unrepaired > 0 {
		p.copy.log.Warn("a scrub has left data on a mirror that differs from the primary",
			"node", sc.peer.node, "bytes", sc.unrepaired, "cause", sc.refusal)
	}
	p.changeState(func() {
		sc.peer.status.Differences.Unrepaired = sc.unrepaired
		sc.peer.status.Differences.Problem = sc.refusal
	})
	p.copy.cfg.Changed()
	return nil
}

// scrubRegion makes a region equal and removes it from todo, unless the mirror cannot keep the data
// that this would overwrite, or that data may be the correct one.
func (sc *scrubber) scrubRegion(region int) error {
	p := sc.primary

	ours, theirs, err := sc.examine(region, true)
	if err != nil {
		return err
	}
	sc.ignoreTouched(&ours.Blocks, &theirs.Blocks)
	sc.skipHolesAfter(region)
	p.image.noteScrubbed(region)

	// The primary reports its damage itself, and the mirror keeps its own version.
	for _, b := range ours.damage(region) {
		theirs.Blocks[blockIndex(b.Offset)] = ours.Blocks[blockIndex(b.Offset)]
	}
	if err := sc.announceDamage(region, ours, theirs); err != nil {
		return err
	}

	contested := maskDisputed(region, ours, theirs)
	if len(contested) > 0 {
		sc.reportOffsets(contested)
		sc.unrepaired += int64(len(contested)) * blockSize
		sc.refusal = disputed
	}

	settled, err := sc.overwriteDifferences(region, &ours.Blocks, &theirs.Blocks)
	if settled && len(contested) == 0 {
		sc.todo.unset(region)
	}
	return err
}

// maskDisputed makes the checksums equal for the blocks in which the primary has no stored sum, and
// contradicts the mirror's. The primary is probably damaged, but nothing proves that the mirror is
// current, so neither copy changes. It returns the offsets of these blocks.
func maskDisputed(region int, ours, theirs *survey) (offsets []int64) {
	for i, want := range theirs.Stored {
		block := i / sumsPerBlock
		contradicts := ours.Stored[i] == sums.Unknown && want.IsContent() && ours.Found[i] != want
		if contradicts && ours.Blocks[block] != theirs.Blocks[block] {
			theirs.Blocks[block] = ours.Blocks[block]
			offsets = append(offsets, regionStart(region)+int64(block)*blockSize)
		}
	}
	return offsets
}

// overwriteDifferences sends the blocks of a region that differ. It returns false if the mirror refuses.
func (sc *scrubber) overwriteDifferences(region int, ours, theirs *regionSums) (settled bool, err error) {
	p := sc.primary

	offsets, readable := differingBlocks(region, ours, theirs)
	if len(offsets) == 0 {
		return true, nil
	}
	sc.reportOffsets(offsets)
	differed := int64(len(offsets)) * blockSize

	if readable {
		refusal, err := sc.requestKeep()
		if err != nil {
			return false, err
		}
		if refusal != "" {
			sc.unrepaired += differed
			sc.refusal = refusal
			return false, nil
		}
	}

	if err := sc.repairRegion(region, ours, theirs); err != nil {
		return false, err
	}

	p.copy.log.Warn("a scrub has repaired data on a mirror",
		"node", sc.peer.node, "offset", offsets[0], "bytes", differed)
	p.changeState(func() { sc.peer.status.Repaired += differed })
	p.copy.cfg.Changed()
	return true, nil
}

// skipHolesAfter removes the regions from todo that follow the one just compared and have no data on
// either copy. Only a thin mirror reports them.
func (sc *scrubber) skipHolesAfter(region int) {
	if sc.nextOnMirror == 0 {
		return
	}

	nextOnPrimary := sc.primary.image.nextRegionWithData(region)
	next := min(sc.nextOnMirror, uint64(nextOnPrimary))
	sc.todo.unsetRange(region+1, int(next))
}

// ignoreTouched makes the checksums of the blocks that were written during their comparison equal.
// If such a block does differ, the next scrub finds it.
func (s *stream) ignoreTouched(ours, theirs *regionSums) {
	s.primary.image.writing.Lock()
	defer s.primary.image.writing.Unlock()

	for block, touched := range s.touched {
		if touched {
			theirs[block] = ours[block]
		}
	}
}

// differingBlocks returns the offsets of the blocks whose checksums differ, and whether the mirror
// could read any of them.
func differingBlocks(region int, ours, theirs *regionSums) (offsets []int64, readable bool) {
	for block := range blocksPerRegion {
		if ours[block] != theirs[block] {
			offsets = append(offsets, regionStart(region)+int64(block)*blockSize)
			readable = readable || theirs[block] != sumUnreadable
		}
	}
	return offsets, readable
}

// reportOffsets adds blocks to the mirror's status, where they replace those of an earlier scrub.
func (sc *scrubber) reportOffsets(offsets []int64) {
	for _, off := range offsets {
		if len(sc.offsets) < maxOffsets && !slices.Contains(sc.offsets, off) {
			sc.offsets = append(sc.offsets, off)
		}
	}
	sc.primary.changeState(func() { sc.peer.status.Differences.Offsets = slices.Clone(sc.offsets) })
}

// requestKeep asks the mirror to keep the data that a repair overwrites. It returns the mirror's
// reason for refusing the repair, or "".
func (s *stream) requestKeep() (refusal string, err error) {
	s.primary.changeState(func() { s.enqueue(frame{op: opKeep}) })
	f, err := s.awaitReply()
	if err != nil {
		return "", err
	}
	if f.op != opKept {
		return "", fmt.Errorf("%w: a frame of type %d answers a request for a snapshot", errProtocol, f.op)
	}
	return strings.ToValidUTF8(string(f.data), "?"), nil
}

// handleKeep returns the answer to an opKeep.
func (r *receiver) handleKeep() frame {
	reply := frame{op: opKept}
	if keep := r.copy.cfg.KeepOverwritten; keep == nil || !keep() {
		return reply
	}

	if err := r.ensureScrubSnapshot(); err != nil {
		reply.data = []byte(err.Error())
	}
	return reply
}

// ensureScrubSnapshot returns nil if the running scrub has a snapshot with room for one region.
func (r *receiver) ensureScrubSnapshot() error {
	img := r.image
	img.writing.Lock()
	defer img.writing.Unlock()

	if img.isReverting() {
		return ErrReverting
	}

	free, err := img.disk.Free()
	if err != nil {
		return err
	}
	if free < minScrubRoom {
		return undo.ErrNoRoom
	}

	existing, exists := img.data.Lookup(r.scrubSnapshot)
	if exists && time.Since(existing.Time) < maxScrubSnapshotAge {
		return nil
	}

	r.scrubSnapshot = mirrorstate.ScrubPrefix + rand.Text()
	defer r.copy.cfg.Changed()
	return img.takeSnapshot(undo.Info{ID: r.scrubSnapshot, Time: time.Now(), Size: r.size})
}
