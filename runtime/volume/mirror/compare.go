package mirror

import (
	"context"
	"encoding/binary"
	"fmt"
)

// repairWindow is the number of bytes that a comparison sends before it waits for the mirror. It
// keeps the queues of a slow link short, so that heartbeats pass.
const repairWindow = 512 << 10

// A blockSet has a flag for each block of a region.
type blockSet [blocksPerRegion]bool

// compare makes a region equal on both copies.
func (s *stream) compare(region int) error {
	ours, theirs, err := s.exchangeSums(region)
	if err != nil {
		return err
	}
	return s.repairRegion(region, ours, theirs)
}

// exchangeSums returns the checksums of a region on the primary and on the mirror. Those of a block
// that is being written can differ although the copies are equal; see stream.touched.
func (s *stream) exchangeSums(region int) (ours, theirs *regionSums, err error) {
	img := s.primary.image

	s.requestSums(region)

	ours, err = img.sums(region, s.size)
	if err != nil {
		return nil, nil, img.failOn(fmt.Errorf("read the image: %w", err))
	}

	theirs, err = s.awaitSums()
	return ours, theirs, err
}

// requestSums asks the mirror for the checksums of a region, and starts to track the writes to it.
// Writes that come later in the stream reach both copies, so they need no further care.
func (s *stream) requestSums(region int) {
	p := s.primary
	p.image.writing.Lock()
	defer p.image.writing.Unlock()

	s.region = region
	s.touched = blockSet{}

	p.mu.Lock()
	s.enqueue(sumFrame(region))
	p.mu.Unlock()
}

func (s *stream) awaitSums() (*regionSums, error) {
	f, err := s.awaitReply()
	if err != nil {
		return nil, err
	}

	s.nextOnMirror = f.nextRegion()

	sums := new(regionSums)
	if _, err := binary.Decode(f.data, binary.BigEndian, sums); err != nil {
		return nil, fmt.Errorf("%w: checksums: %w", errProtocol, err)
	}
	return sums, nil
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

// repair sends the current content of a range of at most one chunk.
func (s *stream) repair(off, n int64) error {
	p := s.primary
	buf := chunkPool.Get().(*[chunkSize]byte)
	defer chunkPool.Put(buf)

	p.image.writing.Lock() // a concurrent write must not be overwritten with older data
	defer p.image.writing.Unlock()

	chg := change{off: off, n: n}
	hasData := p.image.data.NextData(off) < off+n
	if hasData {
		data := buf[:n]
		if err := p.image.read(data, off); err != nil {
			return err
		}
		if !isZero(data) { // a thin mirror would allocate space for zeros
			chg.data = data
		}
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	s.send(chg.frame())
	s.peer.status.Sent += int64(len(chg.data))
	return context.Cause(s.ctx)
}

// drain waits until the mirror has applied all frames so far.
func (s *stream) drain() error {
	s.primary.changeState(func() { s.enqueue(frame{op: opPing}) })
	_, err := s.awaitReply()
	return err
}
