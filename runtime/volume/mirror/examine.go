package mirror

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
)

var errUnreadable = errors.New("the disk cannot read a block that a mirror has")

// examine returns the surveys of a region, after each copy has repaired what it can from the other.
// Where they agree, both then have stored sums.
func (s *stream) examine(region int, scrub bool) (ours, theirs *survey, err error) {
	ours, theirs, err = s.exchangeSums(region, scrub)
	if err != nil {
		return nil, nil, err
	}

	damaged := ours.damage(region)
	if err := s.primary.repair(damaged, nil); err != nil {
		return nil, nil, err
	}
	sent, err := s.repairMirror(theirs.damage(region))
	if err != nil {
		return nil, nil, err
	}

	if len(damaged) > 0 || sent {
		ours, theirs, err = s.exchangeSums(region, scrub)
		if err != nil {
			return nil, nil, err
		}
	}

	if err := s.failIfUnreadable(ours, theirs); err != nil {
		return nil, nil, err
	}
	return ours, theirs, s.adoptAgreed(region, ours, theirs)
}

// failIfUnreadable fails the image if only a failover can restore one of its blocks: the primary cannot
// read it, and has no sum with which to verify the content of a mirror that is in sync.
func (s *stream) failIfUnreadable(ours, theirs *survey) error {
	s.primary.mu.Lock()
	inSync := s.peer.inSync
	s.primary.mu.Unlock()

	for i, found := range ours.Found {
		isLost := found == sums.Unreadable && !ours.Stored[i].IsContent()
		mirrorHasIt := theirs.Blocks[i/sumsPerBlock] != sumUnreadable && theirs.Stored[i] != sums.Lost
		if isLost && mirrorHasIt && inSync && !s.blank {
			return s.primary.image.failOn(errUnreadable)
		}
	}
	return nil
}

// adoptAgreed gives both copies the sums that they lack for the blocks that are equal, unless the sum
// of either shows that both are wrong.
func (s *stream) adoptAgreed(region int, ours, theirs *survey) error {
	p := s.primary
	p.image.writing.Lock()
	defer p.image.writing.Unlock()

	if p.image.data.NextData(regionStart(region)) >= regionStart(region+1) {
		return nil
	}

	var agreed sums.Page
	var primaryLacks, mirrorLacks bool
	for i, found := range ours.Found {
		block := i / sumsPerBlock
		equal := ours.Blocks[block] == theirs.Blocks[block] && ours.Blocks[block] != sumUnreadable
		permits := func(stored sums.Sum) bool { return stored == sums.Unknown || stored == found }
		if !equal || s.touched[block] || !permits(ours.Stored[i]) || !permits(theirs.Stored[i]) {
			continue
		}

		agreed[i] = found
		primaryLacks = primaryLacks || ours.Stored[i] != found
		mirrorLacks = mirrorLacks || theirs.Stored[i] != found
	}

	if primaryLacks {
		p.image.sums.Adopt(region, &agreed)
	}
	if !mirrorLacks {
		return nil
	}

	data, err := binary.Append(nil, binary.BigEndian, agreed[:])
	if err != nil {
		return err
	}
	p.changeState(func() { s.send(frame{op: opAdopt, a: uint64(region), data: data}) })
	return nil
}

// handleAdopt stores the sums of an opAdopt.
func (r *receiver) handleAdopt(f frame) error {
	var agreed sums.Page
	_, err := binary.Decode(f.data, binary.BigEndian, agreed[:])
	if err != nil || f.region() >= uint64(regions(r.size)) {
		return fmt.Errorf("%w: %d bytes of sums for region %d", errProtocol, len(f.data), f.region())
	}

	region := int(f.region())
	inVolume := (r.size - regionStart(region)) / sums.BlockSize
	clear(agreed[min(inVolume, sums.BlocksPerRegion):])

	r.image.writing.Lock()
	defer r.image.writing.Unlock()

	r.image.sums.Adopt(region, &agreed)
	return nil
}

// announceDamage sends an opDamaged for each damaged block of the primary that repairRegion will not
// reach, because the checksums of its comparison are equal.
func (s *stream) announceDamage(region int, ours, theirs *survey) error {
	for _, b := range ours.damage(region) {
		if block := blockIndex(b.Offset); ours.Blocks[block] != theirs.Blocks[block] {
			continue
		}

		if err := s.announceBlock(b.Offset); err != nil {
			return err
		}
		// The mirror syncs for each block, and flushes must not queue behind many of them.
		if err := s.drain(); err != nil {
			return err
		}
	}
	return nil
}

func (s *stream) announceBlock(off int64) error {
	p := s.primary
	p.image.writing.Lock()
	defer p.image.writing.Unlock()

	content := make([]byte, sums.BlockSize)
	damaged, err := p.image.readVerified(content, off)
	if err != nil {
		return err
	}

	for _, b := range damaged {
		p.changeState(func() { s.sendDamaged(b, content) })
	}
	return context.Cause(s.ctx)
}

// sendDamaged sends a damaged block of the primary in such a way that it replaces no good one. The
// caller holds the image's writing lock and primary.mu.
func (s *stream) sendDamaged(b sums.Block, content []byte) {
	s.send(frame{op: opDamaged, a: uint64(b.Offset), b: uint64(b.Want), data: content})
}

// handleDamaged carries out an opDamaged. The mirror keeps a block that has the correct content. A
// resync replaces an outdated one, and the mirror then reports the damage too.
func (r *receiver) handleDamaged(f frame) (frame, error) {
	img := r.image

	off, err := r.checkBlock(f.a)
	if err != nil {
		return frame{}, err
	}
	want := sums.Sum(f.b)
	isValid := f.b <= math.MaxUint32 && want&1 == 0 && (want.IsContent() || want == sums.Lost)
	if !isValid || len(f.data) != sums.BlockSize {
		return frame{}, fmt.Errorf("%w: a damaged block of %d bytes with the sum %#x", errProtocol, len(f.data), f.b)
	}

	found, err := img.readBlock(make([]byte, sums.BlockSize), off)
	if err != nil {
		return frame{}, err
	}
	stored := img.sums.Range(off, 1)[0]

	switch {
	case found == want, stored == want:
	case want == sums.Lost && !img.meta.Load().Blank:
		return frame{op: opProgress}, nil // this copy's block may be the good one
	case !r.synced:
		if _, err := r.handleWrite(change{off: off, n: sums.BlockSize, data: f.data}.frame()); err != nil {
			return frame{}, err
		}
	case stored != sums.Unknown:
		return frame{op: opProgress}, nil // its own sum decides
	}

	img.writing.Lock()
	defer img.writing.Unlock()

	img.sums.Set(off, want)
	_, err = img.confirm([]int64{off})
	return frame{op: opProgress}, err
}

// regionsToCheck returns the regions that lack sums or have damage on either copy.
func (s *stream) regionsToCheck() (bitmap, error) {
	s.primary.changeState(func() { s.enqueue(frame{op: opSuspects}) })
	f, err := s.awaitReply()
	if err != nil {
		return nil, err
	}

	theirs, ok := unpackBitmap(f.data, s.size)
	if f.op != opSuspected || !ok {
		return nil, fmt.Errorf("%w: a frame of type %d has no bitmap for the volume", errProtocol, f.op)
	}
	return s.primary.image.regionsToCheck(s.size).union(theirs).truncated(s.size), nil
}
