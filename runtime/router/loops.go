package router

import (
	"hash/maphash"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/network/routestats"
)

// A peer that gets the same redirect loopThreshold times within loopWindow is reported as a
// redirect loop. The report expires after loopTTL.
const (
	loopThreshold = 5
	loopWindow    = 10 * time.Second
	loopTTL       = 10 * time.Minute
	maxLoops      = 32
)

// A loopDetector finds redirect loops using a fixed amount of memory. A hash collision resets the
// count in the affected slot.
type loopDetector struct {
	mu    sync.Mutex
	seed  maphash.Seed
	slots []loopSlot
	loops []routestats.RedirectLoop // oldest first
}

type loopSlot struct {
	hash  uint64
	since time.Time
	count int
}

func (d *loopDetector) observe(host string, peer netip.Addr, target string, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.slots == nil {
		d.seed = maphash.MakeSeed()
		d.slots = make([]loopSlot, 1024)
	}
	hash := maphash.Comparable(d.seed, struct {
		host, target string
		peer         netip.Addr
	}{host, target, peer})
	slot := &d.slots[hash%uint64(len(d.slots))]
	if slot.hash != hash || now.Sub(slot.since) > loopWindow {
		*slot = loopSlot{hash: hash, since: now}
	}

	slot.count++
	if slot.count < loopThreshold {
		return
	}
	host = printable(host, 253)
	d.loops = slices.DeleteFunc(d.loops, func(l routestats.RedirectLoop) bool { return l.Host == host && l.Peer == peer })
	if len(d.loops) == maxLoops {
		d.loops = slices.Delete(d.loops, 0, 1)
	}
	d.loops = append(d.loops, routestats.RedirectLoop{Host: host, Peer: peer, Time: now})
}

func (d *loopDetector) recent() []routestats.RedirectLoop {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.loops = slices.DeleteFunc(d.loops, func(l routestats.RedirectLoop) bool { return time.Since(l.Time) > loopTTL })
	return slices.Clone(d.loops)
}
