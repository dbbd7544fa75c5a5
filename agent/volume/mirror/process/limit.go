package process

import (
	"sync"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// A limit is updated every second, or after busyLimitInterval if it has just changed by
// busyLimitChange bytes.
const (
	busyLimitInterval = 100 * time.Millisecond
	busyLimitChange   = 1 << 20
)

// minLimitChange is the least change for which the periodic update sets the limit again. Each line
// of a log would otherwise change that of every volume on the disk.
const minLimitChange = 128 << 10

// A Limit makes the free space of a mounted volume follow mirror.Device.Capacity, also without an
// agent. That lasts until the volume is unmounted, or its Options no longer say Limited.
type Limit struct {
	Device DeviceRef `json:"device"`
	// Loop, Size and Overhead are those of the blockdev.Space.
	Loop     string `json:"loop"`
	Size     int64  `json:"size"`
	Overhead int64  `json:"overhead"`
	// UsedAtMount can be exceeded by half of mirror.Device.Loan, so that Pods start after a revert.
	UsedAtMount int64            `json:"usedAtMount"`
	Deletions   mirror.Deletions `json:"deletions,omitzero"`
}

// A spaceLimiter carries out the latest Limit of a copy.
type spaceLimiter struct {
	mu       sync.Mutex
	device   *mirror.Device // nil unless follow runs, and reserve is open
	reserve  blockdev.Reserve
	request  Limit
	capacity int64 // as of the last update
	applied  int64 // the limit that reserve has
}

// limit returns once the file system shows its free space.
func (s *server) limit(req Limit) error {
	s.mu.Lock()
	running, device, err := s.device(req.Device)
	s.mu.Unlock()
	if err != nil {
		return err
	}

	reserve, err := blockdev.OpenReserve(req.Loop, req.Size)
	if err != nil {
		return err
	}
	device.SetDeletions(req.Deletions)

	l := &running.space
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.device == nil {
		go l.follow(device.UntilPoll(), func() bool { return running.options.Load().Room.Limited })
	} else {
		_ = l.reserve.Close() // it has no buffer
	}
	l.device = device
	l.reserve = reserve
	l.request = req
	l.applied = req.Size
	return l.update(device.Capacity(), 0)
}

// update sets the limit, unless it would change by less than minChange. The caller holds mu.
func (l *spaceLimiter) update(capacity, minChange int64) error {
	l.capacity = capacity
	if l.capacity == 0 {
		return nil
	}

	limit := l.capacity - l.request.Overhead
	if loan := l.device.Loan(); loan > 0 {
		limit = max(limit, l.request.UsedAtMount+loan/2)
	}
	if distance(limit, l.applied) < minChange {
		return nil
	}

	l.applied = limit
	return l.reserve.Limit(limit)
}

// follow updates the limit, first after a delay, until it ends.
func (l *spaceLimiter) follow(delay time.Duration, isLimited func() bool) {
	for wait := delay; wait > 0; wait = l.step(isLimited()) {
		time.Sleep(wait)
	}
}

// step updates or ends the limit. It returns the time until the next step, or 0 if there is none.
func (l *spaceLimiter) step(limited bool) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()

	select {
	case <-l.device.Done():
		limited = false
	default:
	}

	before := l.capacity
	if !limited || l.update(l.device.PollCapacity(), minLimitChange) != nil {
		_ = l.reserve.Lift() // it fails after an unmount
		_ = l.reserve.Close()
		l.device = nil
		return 0
	}

	if distance(l.capacity, before) >= busyLimitChange {
		return busyLimitInterval
	}
	return l.device.UntilPoll()
}

func distance(a, b int64) int64 { return max(a-b, b-a) }
