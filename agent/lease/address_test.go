package lease

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/testtier"
)

// An addressWorld is one address, whose node the log holds, three machines that may have it and
// lead, and a network that loses, delays and cuts. Times are true ones.
type addressWorld struct {
	*world   // its clock, queue and dice
	leaders  []*addressLeader
	nodes    [3]*addressNode
	node     int           // as the log says
	gen      uint64        // likewise
	late     time.Duration // by how much the kernel is later than it should be: a bug on purpose
	grants   int
	releases int
}

type addressLeader struct {
	rate    float64
	table   *AddressTable
	deposed bool
}

type addressNode struct {
	rate        float64
	hold        *AddressHolder
	cut, paused time.Duration // until when nothing gets through, and until when its agent stands still
	until       time.Duration // true time at which the kernel takes the address away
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
	if holders > 1 && w.broken == "" {
		w.broken = fmt.Sprintf("%v: %d machines answer, after %d moves and %d leaders", w.now, holders, w.gen, len(w.leaders))
	}
}

// ask is one request of a node.
func (w *addressWorld) ask(i int) {
	n := w.nodes[i]
	if w.now < n.paused {
		w.after(n.paused-w.now, func() { w.ask(i) })
		return
	}
	w.after(AddressRenew, func() { w.ask(i) })
	sent := local(w.now, n.rate)
	claim := Claim{Addr: floating, Generation: w.gen, Held: n.hold.Held(sent, floating)}
	mine := w.node == i
	if mine {
		claim.Held = n.hold.Had(floating)
	} else { // it reads so in the log, and lets go
		n.until = min(n.until, w.now)
		n.hold.Drop(floating, w.gen)
		if claim.Held == 0 {
			return
		}
	}
	if w.now < n.cut || w.rng.IntN(10) == 0 {
		return
	}
	to := w.leaders[max(0, len(w.leaders)-1-w.rng.IntN(2))]
	w.after(w.delay(), func() {
		if to.table == nil || to.deposed { // no quorum confirms it
			return
		}
		now := epoch.Add(local(w.now, to.rate))
		if !mine {
			w.releases++
			to.table.Release(now, claim)
			return
		}
		if w.node != i || w.gen != claim.Generation || !to.table.Ask(now, claim) {
			return
		}
		w.grants++
		w.after(w.delay(), func() { w.granted(i, sent, claim) })
	})
}

func (w *addressWorld) granted(i int, sent time.Duration, claim Claim) {
	n := w.nodes[i]
	if w.now < n.cut {
		return
	}
	if w.now < n.paused {
		w.after(n.paused-w.now, func() { w.granted(i, sent, claim) })
		return
	}
	if n.hold.Granted(local(w.now, n.rate), sent, claim) {
		n.until = w.now + time.Duration(float64(570*time.Millisecond+w.late)/n.rate) // as the kernel does at the latest
		w.check()
	}
}

func (w *addressWorld) trouble() {
	w.after(time.Duration(w.rng.Int64N(int64(2*time.Second))), w.trouble)
	n := w.nodes[w.rng.IntN(3)]
	long := time.Duration(w.rng.Int64N(int64(5 * time.Second)))
	switch w.rng.IntN(5) {
	case 0:
		n.cut = w.now + long
	case 1:
		n.paused = w.now + long
	case 2:
		w.lead()
	default:
		w.node, w.gen = (w.node+1+w.rng.IntN(2))%3, w.gen+1
	}
}

func playAddress(seed uint64, drift float64, late time.Duration) *addressWorld {
	w := &addressWorld{world: &world{rng: rand.New(rand.NewPCG(seed, 2)), drift: drift}, gen: 1, late: late}
	for i := range w.nodes {
		w.nodes[i] = &addressNode{rate: w.rate(), hold: NewAddressHolder()}
		w.after(time.Duration(i)*time.Millisecond, func() { w.ask(i) })
	}
	w.lead()
	w.after(time.Second, w.trouble)
	w.run(2 * time.Minute)
	return w
}

func TestAnAddressIsNeverAtTwoNodes(t *testing.T) {
	t.Parallel()
	worlds := testtier.Size(20, 500, 2000)
	grants, releases, moves := 0, 0, uint64(0)
	for seed := range uint64(worlds) {
		w := playAddress(seed, drift, 0)
		if w.broken != "" {
			t.Fatalf("seed %d: %s", seed, w.broken)
		}
		grants, releases, moves = grants+w.grants, releases+w.releases, moves+w.gen
	}
	if grants < 50*worlds || releases < worlds || moves < uint64(10*worlds) {
		t.Errorf("%d grants, %d releases and %d moves in %d worlds: too few to say anything", grants, releases, moves, worlds)
	}
}

func TestAnAddressAtTwoNodesIsFound(t *testing.T) {
	for seed := range uint64(2000) {
		if w := playAddress(seed, drift, 500*time.Millisecond); w.broken != "" {
			return
		}
	}
	t.Error("a kernel that takes half a second longer is not found")
}

func TestANodeOfAnEarlierBuildIsGivenItsTime(t *testing.T) {
	table := NewAddressTable(epoch)
	table.Wait = AddressWaitBefore
	if table.Ask(epoch.Add(AddressWait), Claim{Addr: floating, Generation: 2, Held: 0}) || !table.Ask(epoch.Add(AddressWaitBefore), Claim{Addr: floating, Generation: 2, Held: 0}) {
		t.Error("an address that such a node may still answer at is given at once, or not later")
	}
}

func TestANewLeaderLetsAnAddressWhereItIs(t *testing.T) {
	table := NewAddressTable(epoch)
	held, other := Claim{Addr: floating, Generation: 3, Held: 3}, Claim{Addr: netip.MustParseAddr("192.0.2.51"), Generation: 3, Held: 2}
	if !table.Ask(epoch, held) {
		t.Error("who has an address under the last leader loses it under the next")
	}
	if table.Ask(epoch, other) || !table.Ask(epoch.Add(AddressWait), other) {
		t.Error("an address that another may still have is given at once, or not later")
	}
	again := Claim{Addr: other.Addr, Generation: 4, Held: 3}
	table.Release(epoch.Add(AddressWait), again)
	if !table.Ask(epoch.Add(AddressWait), again) {
		t.Error("a node waits for an address that was let go")
	}
}
