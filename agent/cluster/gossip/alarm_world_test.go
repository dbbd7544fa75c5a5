package gossip

import (
	"hash/maphash"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/cluster/gossip/gossiptest"
	"github.com/skein-dev/skein/agent/leader/verdict"
)

// alarmWorld is a discrete-event simulation of the path from heartbeat to verdict: each node's
// detector, probes, reports, elections and the leader's verdict state machine. The detectors and
// the state machine are real; kernels, the network and Raft are modeled. No node fails, but
// processes pause and datagrams are lost. The seed determines every event of a run.
type alarmWorld struct {
	rng    *rand.Rand
	now    time.Duration
	queue  alarmQueue
	serial uint32
	nodes  []*alarmNode
	index  map[string]int
	names  []string
	ring   *Ring
	voters int
	mute   bool // kernels do not respond for paused processes

	leader   int
	term     int
	host     *verdict.Machine
	ticking  time.Time
	logged   map[string]verdict.State
	until    map[string]time.Time
	electing bool // an election is in progress
	begun    int  // the last term whose leader has passed its barrier

	alarmCounts
	hash maphash.Hash                     // hash of all events, in order
	logf func(format string, args ...any) // traces verdict events; may be nil
}

// alarmCounts are the results of a run.
type alarmCounts struct {
	Steps, Stalls, Suspicions, Verifications, Gones, Elections int
	Moves                                                      int // verdicts that replace a node's Pods
}

func (c *alarmCounts) add(o alarmCounts) {
	c.Steps += o.Steps
	c.Stalls += o.Stalls
	c.Suspicions += o.Suspicions
	c.Verifications += o.Verifications
	c.Gones += o.Gones
	c.Elections += o.Elections
	c.Moves += o.Moves
}

type alarmNode struct {
	name     string
	detector *detector
	seq      uint64
	awake    time.Duration // the process is paused until then
	tick     time.Duration // time of the next tick
	buf      []action
}

// Model parameters.
const (
	alarmLoss     = 0.05
	retransmit    = 200 * time.Millisecond // for a lost stream segment
	stallInterval = 30 * time.Second       // mean time between stalls of a node
	alarmVerify   = 500 * time.Millisecond // how long the leader waits for helpers
)

var alarmStart = time.Unix(1_000_000, 0)

func newAlarmWorld(seed uint64, size int, key maphash.Seed) *alarmWorld {
	w := &alarmWorld{
		rng: rand.New(rand.NewPCG(seed, 17)), index: map[string]int{}, names: names(size), voters: 5,
		logged: map[string]verdict.State{}, until: map[string]time.Time{},
	}
	w.hash.SetSeed(key)
	switch {
	case size < 3:
		w.voters = 1
	case size < 7:
		w.voters = 3
	}
	w.ring = NewRing(w.names, nil)
	for i, name := range w.names {
		w.index[name] = i
		w.nodes = append(w.nodes, &alarmNode{name: name, detector: newDetector(name)})
	}
	for i := range w.nodes {
		w.after(time.Duration(w.rng.Int64N(int64(heartbeatInterval))), func() { w.step(i, event{kind: evView, ring: w.ring}) })
	}
	w.stallAll(seed)
	w.lead(0)
	return w
}

func (w *alarmWorld) time() time.Time { return alarmStart.Add(w.now) }

func (w *alarmWorld) after(d time.Duration, do func()) {
	w.push(alarmEvent{at: w.now + d, do: do})
}

func (w *alarmWorld) push(e alarmEvent) {
	w.serial++
	e.serial = w.serial
	w.queue.push(e)
}

// in calls do in the given node's process. If the process is paused, the call waits until it
// resumes.
func (w *alarmWorld) in(node int, do func()) {
	if n := w.nodes[node]; w.now < n.awake {
		w.after(n.awake-w.now+w.jitter(), func() { w.in(node, do) })
		return
	}
	do()
}

// jitter returns a random scheduling delay.
func (w *alarmWorld) jitter() time.Duration {
	return time.Duration(w.rng.Int64N(int64(200 * time.Microsecond)))
}

func (w *alarmWorld) latency() time.Duration {
	return 50*time.Microsecond + time.Duration(w.rng.Int64N(int64(500*time.Microsecond)))
}

func (w *alarmWorld) lost() bool { return w.rng.Float64() < alarmLoss }

// stream returns the one-way latency of a message on a connection.
func (w *alarmWorld) stream() time.Duration {
	d := w.latency()
	for wait := retransmit; w.lost(); wait *= 2 {
		d += wait
	}
	return d
}

func (w *alarmWorld) run(d time.Duration) {
	for end := w.now + d; ; {
		e, ok := w.queue.pop(end)
		if !ok {
			w.now = end
			return
		}
		w.now = e.at
		w.Steps++
		switch e.kind {
		case alarmCall:
			e.do()
		case alarmHeartbeat:
			w.deliverHeartbeat(e)
		case alarmTick:
			w.deliverTick(e)
		}
	}
}

// deliverHeartbeat delivers a heartbeat. If the receiver is paused, delivery waits until it
// resumes, as with a socket buffer.
func (w *alarmWorld) deliverHeartbeat(e alarmEvent) {
	n := w.nodes[e.node]
	if w.now < n.awake {
		e.at = n.awake + w.jitter()
		w.push(e)
		return
	}
	from := w.nodes[e.from]
	w.step(int(e.node), event{kind: evHeartbeat, name: from.name, incarnation: 1, seq: e.seq, view: w.ring.Hash()})
}

func (w *alarmWorld) deliverTick(e alarmEvent) {
	n := w.nodes[e.node]
	if e.at != n.tick {
		return // superseded by another deadline
	}
	if w.now < n.awake {
		e.at = n.awake + w.jitter()
		n.tick = e.at
		w.push(e)
		return
	}
	n.tick = -1
	w.step(int(e.node), event{kind: evTick})
}

// step steps a node's detector and performs its actions.
func (w *alarmWorld) step(node int, ev event) {
	n := w.nodes[node]
	n.buf = n.detector.step(w.time(), ev, n.buf[:0])
	for _, a := range n.buf {
		to := w.index[a.name]
		switch a.kind {
		case actHeartbeat:
			n.seq++
			if !w.lost() {
				w.push(alarmEvent{at: w.now + w.latency(), kind: alarmHeartbeat, node: int32(to), from: int32(node), seq: n.seq})
			}
		case actProbe:
			w.probe(node, to, peerProbeWindow, func(o Outcome) {
				w.nodes[to].seq++
				w.step(node, event{kind: evProbeResult, name: a.name, incarnation: 1, seq: w.nodes[to].seq, outcome: o})
			})
		case actAnnounce:
			w.report(verdict.Report{Reporter: n.name, Node: a.name, Epoch: a.incarnation, Cleared: a.claim == claimCleared, MachineSilent: a.unanswered})
		case actExchange:
		}
	}
	at := n.detector.deadline()
	if at.IsZero() {
		n.tick = -1
		return
	}
	if d := max(at.Sub(alarmStart), w.now); d != n.tick {
		n.tick = d
		w.push(alarmEvent{at: d, kind: alarmTick, node: int32(node)})
	}
}

// stallAll schedules the seed's stalls, one at a time.
func (w *alarmWorld) stallAll(seed uint64) {
	next, _ := iter.Pull(gossiptest.Stalls(seed, len(w.nodes), stallInterval))
	var stall func(gossiptest.Stall)
	stall = func(s gossiptest.Stall) {
		w.Stalls++
		w.mark(1, s.Node, int(s.For))
		if w.logf != nil {
			w.logf("%v %s pauses for %v", w.now, w.names[s.Node], s.For)
		}
		n := w.nodes[s.Node]
		n.awake = max(n.awake, w.now+s.For)
		if s.Node == w.leader {
			w.maybeElect(w.term)
		}
		s, _ = next()
		w.after(s.At-w.now, func() { stall(s) })
	}
	first, _ := next()
	w.after(first.At, func() { stall(first) })
}

// mark adds an event to the fingerprint of the run.
func (w *alarmWorld) mark(kind, node, value int) {
	for _, v := range []int{kind, node, value, int(w.now)} {
		maphash.WriteComparable(&w.hash, v)
	}
}

// alarmEvent is a call, a heartbeat or a tick. Most events are heartbeats and ticks.
type alarmEvent struct {
	at         time.Duration
	seq        uint64
	do         func()
	serial     uint32
	node, from int32
	kind       uint8
}

const (
	alarmCall = iota
	alarmHeartbeat
	alarmTick
)

// alarmQueue is a binary heap ordered by time, then by insertion order.
type alarmQueue []alarmEvent

func (q alarmQueue) before(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].serial < q[j].serial
}

func (q *alarmQueue) push(e alarmEvent) {
	*q = append(*q, e)
	h := *q
	for i := len(h) - 1; i > 0; {
		up := (i - 1) / 2
		if !h.before(i, up) {
			return
		}
		h[i], h[up] = h[up], h[i]
		i = up
	}
}

// pop removes and returns the first event, unless it is after end.
func (q *alarmQueue) pop(end time.Duration) (alarmEvent, bool) {
	h := *q
	if len(h) == 0 || h[0].at > end {
		return alarmEvent{}, false
	}
	first := h[0]
	last := len(h) - 1
	h[0] = h[last]
	h[last].do = nil
	h = h[:last]
	*q = h
	for i := 0; ; {
		low := 2*i + 1
		if low+1 < last && h.before(low+1, low) {
			low++
		}
		if low >= last || !h.before(low, i) {
			return first, true
		}
		h[i], h[low] = h[low], h[i]
		i = low
	}
}

// fingerprint returns a hash that identifies the run, and its counts.
func (w *alarmWorld) fingerprint() (uint64, alarmCounts) {
	for _, name := range slices.Sorted(func(yield func(string) bool) {
		for name := range w.logged {
			if !yield(name) {
				return
			}
		}
	}) {
		w.mark(2, w.index[name], int(w.logged[name]))
	}
	return w.hash.Sum64(), w.alarmCounts
}
