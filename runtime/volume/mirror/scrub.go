package mirror

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/mirrorstate"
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

// A scrubber is the state of one scrub.
type scrubber struct {
	*stream

	todo    bitmap  // the regions that are not known to be equal
	offsets []int64 // of the first blocks that differed

	// These fields describe the current pass over todo.
	unrepaired int64
	refusal    string
}

// scrub compares all regions, and repairs and reports those that differ. It returns when none is
// left, or the stream has ended.
func (s *stream) scrub() error {
	sc := &scrubber{stream: s}

	var started time.Time
	for {
		// A region that cannot be repaired must not stop the scrubs of the others.
		if time.Since(started) >= scrubInterval {
			started = time.Now()
			sc.todo = fullBitmap(s.size).truncated(s.size)
		}

		if err := sc.runPass(); err != nil {
			return err
		}
		if sc.todo.count() == 0 {
			s.settle(stageScrubbed, nil)
			return nil
		}

		if !sleep(s.ctx, scrubRetry) {
			return context.Cause(s.ctx)
		}
	}
}

// runPass scrubs each region in todo once, and reports what remains unrepaired.
func (sc *scrubber) runPass() error {
	p := sc.primary

	sc.unrepaired = 0
	sc.refusal = ""
	for region := range sc.todo.all() {
		if err := sc.compareInTurn(sc.scrubRegion, region, scrubWorkRatio); err != nil {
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
// that this would overwrite.
func (sc *scrubber) scrubRegion(region int) error {
	p := sc.primary

	ours, theirs, err := sc.exchangeSums(region)
	if err != nil {
		return err
	}
	sc.ignoreTouched(ours, theirs)
	sc.skipHolesAfter(region)

	offsets, readable := differingBlocks(region, ours, theirs)
	if len(offsets) == 0 {
		sc.todo.unset(region)
		return nil
	}
	sc.reportOffsets(offsets)
	differed := int64(len(offsets)) * blockSize

	if readable {
		refusal, err := sc.requestKeep()
		if err != nil {
			return err
		}
		if refusal != "" {
			sc.unrepaired += differed
			sc.refusal = refusal
			return nil
		}
	}

	if err := sc.repairRegion(region, ours, theirs); err != nil {
		return err
	}
	sc.todo.unset(region)

	p.copy.log.Warn("a scrub has repaired data on a mirror",
		"node", sc.peer.node, "offset", offsets[0], "bytes", differed)
	p.changeState(func() { sc.peer.status.Repaired += differed })
	p.copy.cfg.Changed()
	return nil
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
	if !s.snapshots {
		return "", nil
	}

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
