package mirror

import (
	"context"
	"encoding/binary"
	"fmt"

	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
)

// repairWindow is the number of bytes that a comparison sends before it waits for the mirror. It
// keeps the queues of a slow link short, so that heartbeats pass.
const repairWindow = 512 << 10

// A blockSet has a flag for each block of a region.
type blockSet [blocksPerRegion]bool

// compare makes a region equal on both copies, except where that would spread damage.
func (s *stream) compare(region int) error {
	ours, theirs, err := s.examine(region, false)
	if err != nil {
		return err
	}
	if err := s.announceDamage(region, ours, theirs); err != nil {
		return err
	}
	return s.repairRegion(region, &ours.Blocks, &theirs.Blocks)
}

// exchangeSums returns the surveys of a region on the primary and on the mirror. The checksums of a
// block that is being written can differ although the copies are equal; see stream.touched.
func (s *stream) exchangeSums(region int, scrub bool) (ours, theirs *survey, err error) {
	s.requestSums(region, scrub)

	ours, err = s.primary.image.survey(region, s.size, scrub)
	if err != nil {
		return nil, nil, err
	}

	theirs, err = s.awaitSums()
	return ours, theirs, err
}

// requestSums asks the mirror for the checksums of a region, and starts to track the writes to it.
// Writes that come later in the stream reach both copies, so they need no further care.
func (s *stream) requestSums(region int, scrub bool) {
	flags := uint64(sumSurvey)
	if scrub {
		flags |= sumScrub
	}

	p := s.primary
	p.image.writing.Lock()
	defer p.image.writing.Unlock()

	s.region = region
	s.touched = blockSet{}

	p.mu.Lock()
	s.enqueue(sumFrame(region, flags))
	p.mu.Unlock()
}

func (s *stream) awaitSums() (*survey, error) {
	f, err := s.awaitReply()
	if err != nil {
		return nil, err
	}

	s.nextOnMirror = f.nextRegion()

	v := new(survey)
	if _, err := binary.Decode(f.data, binary.BigEndian, v); err != nil {
		return nil, fmt.Errorf("%w: checksums: %w", errProtocol, err)
	}
	return v, nil
}

// touch notes a write for a scrub. The caller holds the image's writing lock.
func (s *stream) touch(chg change) {
	start := regionStart(s.region)
	from := max(chg.off, start)
	to := min(chg.off+chg.n, start+regionSize)
	for off := blockStart(from); off < to; off += blockSize {
		s.touched[(off-start)/blockSize] = true
	}
}

// repairRegion sends the blocks whose checksums differ.
func (s *stream) repairRegion(region int, ours, theirs *regionSums) error {
	var inFlight int64

	first := 0
	for first < blocksPerRegion {
		end := endOfDifference(ours, theirs, first)
		off := regionStart(region) + int64(first)*blockSize
		n := min(int64(end-first)*blockSize, s.size-off)
		if n <= 0 { // the block is equal, or beyond the end of the volume
			first = end + 1
			continue
		}

		if err := s.repair(off, n); err != nil {
			return err
		}
		first = end

		inFlight += n
		if inFlight >= repairWindow {
			if err := s.drain(); err != nil {
				return err
			}
			inFlight = 0
		}
	}
	return nil
}

// endOfDifference returns the block after the run of differing blocks that starts at first. The run
// is at most one chunk long, and is empty if that block is equal. The primary has zeros in all of its
// blocks or in none.
func endOfDifference(ours, theirs *regionSums, first int) int {
	limit := min(first+blocksPerChunk, blocksPerRegion)
	zero := ours[first] == sumOfZeros

	end := first
	for end < limit && ours[end] != theirs[end] && (ours[end] == sumOfZeros) == zero {
		end++
	}
	return end
}

// repair sends the current content of a range of at most one chunk. It never sends a damaged block as
// an ordinary write.
func (s *stream) repair(off, n int64) error {
	p := s.primary
	buf := chunkPool.Get().(*[chunkSize]byte)
	defer chunkPool.Put(buf)

	p.image.writing.Lock() // a concurrent write must not be overwritten with older data
	defer p.image.writing.Unlock()

	data := buf[:n]
	damaged, err := p.image.readVerified(data, off)
	if err != nil {
		return err
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	for _, b := range damaged {
		before := b.Offset - off
		s.sendData(off, data[:before])
		s.sendDamaged(b, data[before:][:sums.BlockSize])
		off = b.Offset + sums.BlockSize
		data = data[before+sums.BlockSize:]
	}
	s.sendData(off, data)
	return context.Cause(s.ctx)
}

// sendData sends a part of a comparison. The caller holds the image's writing lock and primary.mu.
func (s *stream) sendData(off int64, data []byte) {
	if len(data) == 0 {
		return
	}

	chg := change{off: off, n: int64(len(data))}
	if !isZero(data) { // a thin mirror would allocate space for zeros
		chg.data = data
	}
	s.send(chg.frame())
	s.peer.status.Sent += int64(len(chg.data))
}

// drain waits until the mirror has applied all frames so far.
func (s *stream) drain() error {
	s.primary.changeState(func() { s.enqueue(frame{op: opPing}) })
	_, err := s.awaitReply()
	return err
}
