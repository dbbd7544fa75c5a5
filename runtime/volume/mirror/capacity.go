package mirror

import (
	"time"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

const (
	// advanceTime is how long writes take at least to use the largest advance.
	advanceTime = 40 * time.Second
	// maxPaceDelay limits the delay of one write. A copy that was a mirror has a large one.
	maxPaceDelay = 2 * time.Second
)

// Deletions describes the deleted files whose blocks a limited volume's image still has. Its file
// system offers their space again at once.
type Deletions struct {
	// Untrimmed is the number of bytes that trims are expected to free.
	Untrimmed int64 `json:"untrimmed,omitempty"`
	// HeldBy is the time of a snapshot that keeps much deleted data. The volume's own growth no longer
	// spares that snapshot or older ones.
	HeldBy time.Time `json:"heldBy,omitzero"`
}

// SetDeletions passes the state of the file system to all copies.
func (d *Device) SetDeletions(deletions Deletions) {
	var heldBy int64
	if !deletions.HeldBy.IsZero() {
		heldBy = deletions.HeldBy.UnixNano()
	}
	d.primary.image.setDeletions(deletions.Untrimmed, heldBy)
}

func (img *image) setDeletions(untrimmed, heldBy int64) {
	img.untrimmed.Store(max(untrimmed, 0))
	if heldBy > img.yielded.Load() {
		img.yielded.Store(heldBy)
	}
}

func (img *image) hasYielded(info undo.Info) bool {
	yielded := img.yielded.Load()
	return yielded != 0 && info.Time.UnixNano() <= yielded
}

// saveYielded stores Deletions.HeldBy, so that a restart does not lower the capacity.
func (img *image) saveYielded() {
	if yielded := img.yielded.Load(); yielded > img.meta.Load().Yielded {
		_ = img.saveMeta(func(next *Meta) { next.Yielded = yielded }) // an error fails the copy
	}
}

// advance returns how far the image may grow into the headroom until a trim repays that. A trim cannot
// pass writes that wait for room.
func (img *image) advance() int64 {
	policy := img.policy()
	untrimmed := img.untrimmed.Load()
	if !policy.Limited || untrimmed == 0 {
		return 0
	}

	limit := headroom.MaxAdvance(img.disk.Size())
	if policy.Preview {
		limit /= 2 // it must stay clear of the usage at which deleted claims are removed
	}
	return min(untrimmed, limit)
}

// paceAdvance delays the writer of n new bytes while the image uses its advance, so that the trim has
// advanceTime to repay it. The caller holds writing.
func (img *image) paceAdvance(n int64) {
	if img.advance() == 0 || img.isReverting() {
		return
	}
	if free, err := img.ownFree(); err != nil || free >= 0 {
		return
	}

	share := float64(n) / float64(max(n, headroom.MaxAdvance(img.disk.Size())))
	img.delay.Add(int64(share * float64(advanceTime)))
}

// Loan returns how much the image may grow after a revert, whatever its Capacity. It is 0 once the
// disk no longer has that space.
func (d *Device) Loan() int64 {
	img := d.primary.image
	if img.lastRevert() == "" || !img.mayBorrow(0) {
		return 0
	}
	return img.meta.Load().Loan.Amount
}

// Capacity returns how much disk space the image can reach on the copy in sync that has the most room.
// Neither growth nor trims change the result. It is 0 if the disk has never been measured.
func (d *Device) Capacity() int64 {
	d.primary.image.measureCapacity()
	return d.measuredCapacity()
}

// PollCapacity is like Capacity, but may miss what other volumes have done in the last 50 ms. The idle
// devices of a Pool then share one measurement, if they are polled together; see UntilPoll.
func (d *Device) PollCapacity() int64 {
	d.primary.image.pollCapacity()
	return d.measuredCapacity()
}

// UntilPoll returns the time until the copies of the node next measure their capacity, which they do
// every second.
func (d *Device) UntilPoll() time.Duration { return untilTick(d.primary.copy.cfg.Now(), roomInterval) }

func (d *Device) measuredCapacity() int64 {
	p := d.primary
	capacity := p.image.capacity.Load()
	if capacity == 0 || p.image.policy().Preview { // a preview does not fail over for room
		return capacity
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	for _, peer := range p.peers {
		if peer.inSync {
			capacity = max(capacity, peer.offer)
		}
	}
	return capacity
}

// measureCapacity updates the image's capacity as a primary, and its offer as a mirror. The offer has
// only the room for which the leader would fail over. Both stay as they are after an error.
func (img *image) measureCapacity() {
	img.measuring.Lock()
	defer img.measuring.Unlock()

	img.measureWith(img.pool.newSurvey(img.disk))
}

// pollCapacity is like measureCapacity, but uses a recent survey of the pool.
func (img *image) pollCapacity() {
	img.measuring.Lock()
	defer img.measuring.Unlock()

	if survey := img.pool.recentSurvey(img.disk); survey.time.After(img.measuredAt) {
		img.measureWith(survey)
	}
}

// measureWith implements measureCapacity. The caller holds measuring.
func (img *image) measureWith(survey *diskSurvey) {
	allocated, err := img.file.Allocated()
	if err != nil || survey.err != nil {
		return
	}

	// The growth of the image and the free space that it has taken must be from the same time.
	free := survey.free
	if allocated != img.measuredSize {
		free, err = img.disk.Free()
		if err != nil {
			return
		}
	}
	img.measuredAt = time.Now()
	img.measuredSize = allocated

	if img.pool.isSettling() && img.capacity.Load() != 0 {
		return
	}

	droppable := bytesOf(img.dropsFor(img))
	if img.policy().Preview {
		free = previewsShare(free, survey.size)
	} else {
		droppable += survey.droppableBeside(img)
	}

	slack := headroom.Slack(survey.size)
	img.capacity.Store(max(1, allocated+free+droppable-slack))
	img.offer.Store(max(1, allocated+free-max(slack, headroom.ForTakeover)))
}

// leaseRequest returns the opPing of a lease connection, which also carries the Deletions.
func (img *image) leaseRequest() frame {
	return frame{op: opPing, a: uint64(img.untrimmed.Load()), b: uint64(img.yielded.Load())}
}

// answerLeaseRequest notes the Deletions of a leaseRequest, and returns an opPong with the offer. It
// does no I/O.
func (img *image) answerLeaseRequest(request frame) frame {
	img.setDeletions(int64(request.a), int64(request.b))
	return frame{op: opPong, a: uint64(img.offer.Load())}
}

// noteOffer records the offer of an opPong, unless it has none. The caller holds primary.mu.
func (peer *peer) noteOffer(grant frame) {
	offer := int64(grant.a)
	if offer == 0 {
		return
	}

	// Growth into a mirror's room makes the other copies Full, and they then send no snapshots.
	awaitsSnapshots := peer.transferDue && peer.transferProblem == ""
	if awaitsSnapshots {
		offer = min(offer, peer.offer)
	}
	peer.offer = offer
}
