package lease

import (
	"cmp"
	"container/heap"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

// drift is the maximum deviation of a clock's rate from true time in these tests.
const drift = 0.04

// A world simulates one Pod bound through the Raft log, three nodes that can run it or lead, and a
// network with loss, delays and partitions. Times are true time, and each node's clock runs at its
// own rate.
type world struct {
	rng         *rand.Rand
	drift       float64       // maximum clock drift
	waitDeficit time.Duration // injected bug: shortens the leader's wait
	violation   string        // first invariant violation, if any
	now         time.Duration
	queue       events
	seq         int

	term    int
	leaders []*leader // by term; deposed leaders keep responding until they notice
	nodes   [3]*holder
	bound   int    // node that the Pod is bound to
	pod     string // UID; changes with every move
	moves   int
	lost    bool // the leader is trying to move the Pod
}

type leader struct {
	term    int
	node    int
	rate    float64
	table   *Table
	deposed time.Duration // when a quorum elected a successor, or 0
	bound   int           // binding in its log when it was deposed
	pod     string
}

type holder struct {
	rate        float64
	leases      *Holder
	cutUntil    time.Duration            // end of the partition
	pausedUntil time.Duration            // end of the agent's pause; the shim keeps running
	killAt      map[string]time.Duration // true time at which the shim kills, by Pod
	running     string
}

type event struct {
	at  time.Duration
	seq int
	do  func()
}

type events []event

func (e events) Len() int { return len(e) }
func (e events) Less(i, j int) bool {
	return cmp.Or(cmp.Compare(e[i].at, e[j].at), cmp.Compare(e[i].seq, e[j].seq)) < 0
}
func (e events) Swap(i, j int) { e[i], e[j] = e[j], e[i] }
func (e *events) Push(x any)   { *e = append(*e, x.(event)) }
func (e *events) Pop() any {
	old := *e
	last := old[len(old)-1]
	*e = old[:len(old)-1]
	return last
}

func (w *world) after(d time.Duration, do func()) {
	w.seq++
	heap.Push(&w.queue, event{w.now + d, w.seq, do})
}

// local converts true time to the reading of a clock with the given rate.
func local(t time.Duration, rate float64) time.Duration {
	return time.Duration(float64(t) * rate)
}

var epoch = time.Unix(0, 0)

func (w *world) rate() float64 { return 1 + w.drift*(2*w.rng.Float64()-1) }

func (w *world) delay() time.Duration {
	if w.rng.IntN(20) == 0 {
		return time.Duration(w.rng.Int64N(int64(15 * time.Second))) // occasional long delay
	}
	return time.Duration(w.rng.Int64N(int64(50 * time.Millisecond)))
}

func (w *world) elect() {
	if n := len(w.leaders); n > 0 && w.leaders[n-1].deposed == 0 {
		old := w.leaders[n-1]
		old.deposed = w.now
		old.bound = w.bound
		old.pod = w.pod
	}
	w.term++
	l := &leader{term: w.term, node: w.rng.IntN(3), rate: w.rate()}
	// The table is created after the barrier that follows the election.
	w.after(w.delay(), func() {
		l.table = NewTable(epoch.Add(local(w.now, l.rate)))
	})
	w.leaders = append(w.leaders, l)
}

func (w *world) currentLeader() *leader { return w.leaders[len(w.leaders)-1] }

// request simulates one renewal by node n. It may go to a deposed leader.
func (w *world) request(n int) {
	h := w.nodes[n]
	if w.now < h.pausedUntil {
		w.after(h.pausedUntil-w.now, func() { w.request(n) })
		return
	}
	w.after(Renew, func() { w.request(n) })
	if w.now < h.cutUntil || w.rng.IntN(10) == 0 || w.bound != n {
		return
	}
	pod := w.pod
	sent := w.now
	to := w.leaders[max(0, len(w.leaders)-1-w.rng.IntN(2))]
	w.after(w.delay(), func() { w.confirm(to, n, pod, sent) })
}

func (w *world) confirm(l *leader, n int, pod string, sent time.Duration) {
	if l.table == nil || l.deposed != 0 {
		return // leadership is not confirmed by a quorum
	}
	// The quorum has confirmed, but the leader may pause before it responds.
	pause := w.delay()
	w.after(pause, func() {
		bound := w.bound
		known := w.pod
		if l.deposed != 0 { // its log stopped advancing
			bound = l.bound
			known = l.pod
		}
		if bound != n || known != pod {
			return
		}
		if !l.table.Step(epoch.Add(local(w.now, l.rate)), Request{pod}).OK {
			return
		}
		w.after(w.delay(), func() { w.granted(n, pod, sent) })
	})
}

func (w *world) granted(n int, pod string, sent time.Duration) {
	h := w.nodes[n]
	if w.now < h.cutUntil {
		return
	}
	if w.now < h.pausedUntil {
		w.after(h.pausedUntil-w.now, func() { w.granted(n, pod, sent) })
		return
	}
	for _, limit := range h.leases.Granted(local(w.now, h.rate), local(sent, h.rate), []string{pod}) {
		h.killAt[pod] = time.Duration(float64(limit.Kill) / h.rate)
	}
	if h.leases.MayStart(local(w.now, h.rate), pod) {
		h.running = pod
	}
	w.check()
}

// check verifies that at most one node runs the Pod.
func (w *world) check() {
	running := 0
	for _, h := range w.nodes {
		if h.running != "" && w.now < h.killAt[h.running] {
			running++
		}
	}
	if running > 1 && w.violation == "" {
		w.violation = fmt.Sprintf("%v: %d nodes run the Pod, want at most 1 (after %d moves and %d terms)", w.now, running, w.moves, w.term)
	}
}

// move tries to reassign a lost Pod, regardless of what its node is doing.
func (w *world) move() {
	w.after(100*time.Millisecond, w.move)
	l := w.currentLeader()
	if l.table == nil || !w.lost || !l.table.Step(epoch.Add(local(w.now, l.rate)+w.waitDeficit), Take{w.pod}).OK {
		return
	}
	l.table.Step(epoch.Add(local(w.now, l.rate)), Deleted{w.pod})
	w.moves++
	w.pod = string(rune('a' + w.moves))
	w.bound = (w.bound + 1 + w.rng.IntN(2)) % 3
	w.lost = false
}

func (w *world) injectFault() {
	w.after(time.Duration(w.rng.Int64N(int64(6*time.Second))), w.injectFault)
	h := w.nodes[w.rng.IntN(3)]
	duration := time.Duration(w.rng.Int64N(int64(25 * time.Second)))
	switch w.rng.IntN(5) {
	case 0:
		h.cutUntil = w.now + duration
	case 1:
		h.pausedUntil = w.now + duration
	case 2:
		w.elect()
	case 3:
		w.lost = true
	case 4:
		w.nodes[w.bound].cutUntil = w.now + duration
		w.lost = true
	}
}

func simulate(seed uint64, drift float64, waitDeficit time.Duration) *world {
	const length = 5 * time.Minute
	w := &world{rng: rand.New(rand.NewPCG(seed, 1)), pod: "a", drift: drift, waitDeficit: waitDeficit}
	for i := range w.nodes {
		w.nodes[i] = &holder{rate: w.rate(), leases: NewHolder(), killAt: map[string]time.Duration{}}
		w.after(time.Duration(i)*time.Millisecond, func() { w.request(i) })
	}
	w.elect()
	w.move()
	w.after(time.Second, w.injectFault)
	w.run(length)
	return w
}

// run processes events for the given duration, or until the invariant is violated.
func (w *world) run(length time.Duration) {
	for len(w.queue) > 0 && w.now < length && w.violation == "" {
		e := heap.Pop(&w.queue).(event)
		w.now = e.at
		e.do()
	}
}

func TestLeaseMutualExclusion(t *testing.T) {
	t.Parallel()
	worlds := testtier.Size(20, 1000, 4000)
	moves := 0
	events := 0
	for seed := range uint64(worlds) {
		w := simulate(seed, drift, 0)
		if w.violation != "" {
			t.Fatalf("seed %d: %s", seed, w.violation)
		}
		moves += w.moves
		events += w.seq
	}
	if moves < worlds || events < 250*worlds {
		t.Errorf("got only %d moves and %d events in %d simulations; too few for a meaningful result", moves, events, worlds)
	}
	t.Logf("%d simulations, %d moves, %d events", worlds, moves, events)
}

// The simulation must detect injected bugs.
func TestLeaseSimulationDetectsViolation(t *testing.T) {
	for name, bug := range map[string]struct {
		drift       float64
		waitDeficit time.Duration
	}{
		"leader waits 2s too little": {drift: drift, waitDeficit: 2 * time.Second},
		"20% clock drift":            {drift: 5 * drift},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(4000) {
				if w := simulate(seed, bug.drift, bug.waitDeficit); w.violation != "" {
					t.Logf("found with seed %d: %s", seed, w.violation)
					return
				}
			}
			t.Error("no violation detected")
		})
	}
	slow := Kill.Seconds() / (1 - drift)
	fast := Wait.Seconds() / (1 + drift)
	if slow >= fast {
		t.Errorf("slow node kills after %.2fs, but fast leader reassigns after %.2fs", slow, fast)
	}
}

func TestNoGrantAfterTake(t *testing.T) {
	table := NewTable(epoch)
	if a := table.Step(epoch, Take{"a"}); a.OK || !a.At.Equal(epoch.Add(Wait)) {
		t.Errorf("Take at the start of the term = %+v, want it denied until Wait has passed", a)
	}
	if a := table.Step(epoch.Add(Wait), Take{"a"}); !a.OK {
		t.Errorf("Take after Wait = %+v, want OK", a)
	}
	if a := table.Step(epoch.Add(Wait), Request{"a"}); a.OK {
		t.Error("lease was granted after Take")
	}
}

func TestHolderIgnoresStaleGrants(t *testing.T) {
	h := NewHolder()
	h.Granted(5*time.Second, 4*time.Second, []string{"a"})
	if l := h.Granted(6*time.Second, 3*time.Second, []string{"a"}); l != nil {
		t.Errorf("Granted() for an out-of-order response = %+v, want nil", l)
	}
	if l := h.Granted(20*time.Second, 9*time.Second, []string{"a"}); l != nil {
		t.Errorf("Granted() for a late response = %+v, want nil", l)
	}
	if !h.MayStart(8*time.Second, "a") || h.MayStart(9*time.Second, "a") {
		t.Error("MayStart should be true until 5s after the request, and false from then on")
	}
}
