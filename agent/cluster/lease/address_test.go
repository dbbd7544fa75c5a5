package lease

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

// An addressWorld simulates one address assigned through the Raft log, three nodes that can hold it
// or lead, and a network with loss, delays and partitions. Times are true time.
type addressWorld struct {
	*world   // provides the clock, event queue and randomness
	leaders  []*addressLeader
	nodes    [3]*addressNode
	node     int           // holder according to the Raft log
	gen      uint64        // generation according to the Raft log
	late     time.Duration // injected bug: extra delay before the kernel's expiry
	grants   int
	releases int
}

type addressLeader struct {
	rate    float64
	table   *AddressTable
	deposed bool
}

type addressNode struct {
	rate                  float64
	holder                *AddressHolder
	cutUntil, pausedUntil time.Duration // end of the partition and of the agent's pause
	until                 time.Duration // true time at which the kernel drops the address
}

var floating = netip.MustParseAddr("192.0.2.50")

func (w *addressWorld) lead() {
	if n := len(w.leaders); n > 0 {
		w.leaders[n-1].deposed = true
	}
	l := &addressLeader{rate: w.rate()}
	w.leaders = append(w.leaders, l)
	w.after(w.delay(), func() { l.table = NewAddressTable(epoch.Add(local(w.now, l.rate))) })
}

func (w *addressWorld) check() {
	holders := 0
	for _, n := range w.nodes {
		if w.now < n.until {
			holders++
		}
	}
	if holders > 1 && w.violation == "" {
		w.violation = fmt.Sprintf("%v: %d nodes hold the address, want at most 1 (after %d moves and %d leaders)", w.now, holders, w.gen, len(w.leaders))
	}
}

// request simulates one request from node i.
func (w *addressWorld) request(i int) {
	n := w.nodes[i]
	if w.now < n.pausedUntil {
		w.after(n.pausedUntil-w.now, func() { w.request(i) })
		return
	}
	w.after(AddressRenew, func() { w.request(i) })
	sent := local(w.now, n.rate)
	claim := Claim{Addr: floating, Generation: w.gen, Held: n.holder.Held(sent, floating)}
	assigned := w.node == i
	if assigned {
		claim.Held = n.holder.LastHeld(floating)
	} else { // the node sees the reassignment and releases the address
		n.until = min(n.until, w.now)
		n.holder.Drop(floating, w.gen)
		if claim.Held == 0 {
			return
		}
	}
	if w.now < n.cutUntil || w.rng.IntN(10) == 0 {
		return
	}
	to := w.leaders[max(0, len(w.leaders)-1-w.rng.IntN(2))]
	w.after(w.delay(), func() {
		if to.table == nil || to.deposed { // leadership is not confirmed by a quorum
			return
		}
		now := epoch.Add(local(w.now, to.rate))
		if !assigned {
			w.releases++
			to.table.Release(now, claim)
			return
		}
		if w.node != i || w.gen != claim.Generation || !to.table.Grant(now, claim) {
			return
		}
		w.grants++
		w.after(w.delay(), func() { w.granted(i, sent, claim) })
	})
}

func (w *addressWorld) granted(i int, sent time.Duration, claim Claim) {
	n := w.nodes[i]
	if w.now < n.cutUntil {
		return
	}
	if w.now < n.pausedUntil {
		w.after(n.pausedUntil-w.now, func() { w.granted(i, sent, claim) })
		return
	}
	if n.holder.Granted(local(w.now, n.rate), sent, claim) {
		n.until = w.now + time.Duration(float64(570*time.Millisecond+w.late)/n.rate) // the kernel's latest expiry
		w.check()
	}
}

func (w *addressWorld) injectFault() {
	w.after(time.Duration(w.rng.Int64N(int64(2*time.Second))), w.injectFault)
	n := w.nodes[w.rng.IntN(3)]
	duration := time.Duration(w.rng.Int64N(int64(5 * time.Second)))
	switch w.rng.IntN(5) {
	case 0:
		n.cutUntil = w.now + duration
	case 1:
		n.pausedUntil = w.now + duration
	case 2:
		w.lead()
	default:
		w.node = (w.node + 1 + w.rng.IntN(2)) % 3
		w.gen++
	}
}

func simulateAddress(seed uint64, drift float64, late time.Duration) *addressWorld {
	w := &addressWorld{world: &world{rng: rand.New(rand.NewPCG(seed, 2)), drift: drift}, gen: 1, late: late}
	for i := range w.nodes {
		w.nodes[i] = &addressNode{rate: w.rate(), holder: NewAddressHolder()}
		w.after(time.Duration(i)*time.Millisecond, func() { w.request(i) })
	}
	w.lead()
	w.after(time.Second, w.injectFault)
	w.run(2 * time.Minute)
	return w
}

func TestAddressMutualExclusion(t *testing.T) {
	t.Parallel()
	worlds := testtier.Size(20, 500, 2000)
	grants := 0
	releases := 0
	var moves uint64
	for seed := range uint64(worlds) {
		w := simulateAddress(seed, drift, 0)
		if w.violation != "" {
			t.Fatalf("seed %d: %s", seed, w.violation)
		}
		grants += w.grants
		releases += w.releases
		moves += w.gen
	}
	if grants < 50*worlds || releases < worlds || moves < uint64(10*worlds) {
		t.Errorf("got only %d grants, %d releases and %d moves in %d simulations; too few for a meaningful result", grants, releases, moves, worlds)
	}
}

func TestAddressSimulationDetectsViolation(t *testing.T) {
	for seed := range uint64(2000) {
		if w := simulateAddress(seed, drift, 500*time.Millisecond); w.violation != "" {
			return
		}
	}
	t.Error("a kernel delay of 500ms was not detected")
}

func TestAddressSurvivesLeaderChange(t *testing.T) {
	table := NewAddressTable(epoch)
	held := Claim{Addr: floating, Generation: 3, Held: 3}
	other := Claim{Addr: netip.MustParseAddr("192.0.2.51"), Generation: 3, Held: 2}
	if !table.Grant(epoch, held) {
		t.Error("holder lost its address when the leader changed")
	}
	if table.Grant(epoch, other) || !table.Grant(epoch.Add(AddressWait), other) {
		t.Error("address that another node may hold was not granted exactly after the wait")
	}
	next := Claim{Addr: other.Addr, Generation: 4, Held: 3}
	table.Release(epoch.Add(AddressWait), next)
	if !table.Grant(epoch.Add(AddressWait), next) {
		t.Error("released address was not granted immediately")
	}
}
