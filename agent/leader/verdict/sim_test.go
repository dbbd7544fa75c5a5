package verdict

import (
	"container/heap"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// A world is a discrete-event simulation of nodes that send heartbeats, their observers, a leader
// with a Machine, and helpers that probe. The simulation is coarse. The only thing it models
// accurately is which nodes can reach each other at what time.
type world struct {
	rng       *rand.Rand
	loss      float64
	now       time.Time
	queue     events
	seq       int
	steps     int
	names     []string
	nodes     map[string]*simNode
	observers func(string) []string
	machine   *Machine
	leader    string
	ticking   time.Time

	lost              map[string]time.Time
	gone              map[string]time.Time
	term              int
	declared, wasGone int
}

type simNode struct {
	name     string
	hostUp   bool
	agentUp  bool
	died     time.Time
	stalled  time.Time            // the agent is stalled until this time
	frozen   time.Time            // the kernel is frozen until this time
	heard    map[string]time.Time // last heartbeat from each observed node
	reported map[string]time.Time // when each suspicion was last reported
	probes   map[string]simProbe  // probes of nodes with overdue heartbeats
	tick     time.Time            // scheduled time of the next check
	observed []string
}

// A simProbe is a direct probe by an observer.
type simProbe struct {
	at, until time.Time
	outcome   Outcome
}

type simEvent struct {
	at  time.Time
	seq int
	do  func()
}

type events []simEvent

func (e events) Len() int { return len(e) }
func (e events) Less(i, j int) bool {
	return e[i].at.Before(e[j].at) || e[i].at.Equal(e[j].at) && e[i].seq < e[j].seq
}
func (e events) Swap(i, j int) { e[i], e[j] = e[j], e[i] }
func (e *events) Push(x any)   { *e = append(*e, x.(simEvent)) }
func (e *events) Pop() any {
	last := (*e)[len(*e)-1]
	*e = (*e)[:len(*e)-1]
	return last
}

const (
	simHeartbeat  = 150 * time.Millisecond
	simProbeAfter = 180 * time.Millisecond
	simSuspect    = 480 * time.Millisecond
	simCheck      = 30 * time.Millisecond
)

func newWorld(seed uint64, size int, loss float64) *world {
	w := &world{
		rng: rand.New(rand.NewPCG(seed, 7)), loss: loss, now: time.Unix(0, 0),
		nodes: map[string]*simNode{}, lost: map[string]time.Time{}, gone: map[string]time.Time{},
	}
	for i := range size {
		name := fmt.Sprintf("n%02d", i+1)
		w.names = append(w.names, name)
		w.nodes[name] = &simNode{
			name: name, hostUp: true, agentUp: true,
			heard: map[string]time.Time{}, reported: map[string]time.Time{}, probes: map[string]simProbe{},
		}
	}
	w.observers = successors(w.names)
	for _, target := range w.names {
		for _, observer := range w.observers(target) {
			w.nodes[observer].observed = append(w.nodes[observer].observed, target)
			w.nodes[observer].heard[target] = w.now
		}
	}
	for _, name := range w.names {
		offset := time.Duration(w.rng.Int64N(int64(simHeartbeat)))
		w.at(offset, func() { w.heartbeat(name) })
		w.at(offset, func() { w.checkPeers(name) })
	}
	w.lead(w.names[0])
	return w
}

func (w *world) at(after time.Duration, do func()) {
	w.seq++
	heap.Push(&w.queue, simEvent{at: w.now.Add(after), seq: w.seq, do: do})
}

func (w *world) run(d time.Duration) {
	end := w.now.Add(d)
	for len(w.queue) > 0 && !w.queue[0].at.After(end) {
		e := heap.Pop(&w.queue).(simEvent)
		w.now = e.at
		w.steps++
		e.do()
	}
	w.now = end
}

// roundTrip reports whether a datagram and its reply both arrive.
func (w *world) roundTrip() bool {
	return w.rng.Float64() >= 1-(1-w.loss)*(1-w.loss)
}

func (w *world) delivered() bool { return w.rng.Float64() >= w.loss }

// awake reports whether a node's agent can act now.
func (w *world) awake(n *simNode) bool {
	return n.hostUp && n.agentUp && !w.now.Before(n.stalled)
}

func (w *world) heartbeat(name string) {
	n := w.nodes[name]
	if w.awake(n) {
		for _, observer := range w.observers(name) {
			if o := w.nodes[observer]; o.hostUp && w.delivered() {
				o.heard[name] = w.now // the socket receives even while the agent is stalled
			}
		}
	}
	w.at(simHeartbeat, func() { w.heartbeat(name) })
}

func (w *world) checkPeers(name string) {
	n := w.nodes[name]
	if !w.awake(n) {
		w.at(max(n.stalled.Sub(w.now), simCheck), func() { w.checkPeers(name) })
		return
	}
	late := time.Duration(0)
	if !n.tick.IsZero() {
		late = w.now.Sub(n.tick)
	}
	for _, target := range n.observed {
		if late > simHeartbeat/2 {
			n.heard[target] = n.heard[target].Add(late)
		}
		silent := w.now.Sub(n.heard[target])
		if silent >= simProbeAfter && w.now.Sub(n.probes[target].at) >= time.Second {
			outcome, until := w.probe(w.nodes[target], w.now)
			n.probes[target] = simProbe{w.now, until, outcome}
		}
		ask := n.probes[target]
		reportedAt, ok := n.reported[target]
		switch {
		case silent >= simSuspect && (!ok || w.now.Sub(reportedAt) >= time.Second):
			n.reported[target] = w.now
			w.send(Report{Reporter: name, Node: target, Epoch: 1, MachineSilent: ask.outcome == Silent && !ask.until.After(w.now)})
		case silent < simSuspect && ok:
			delete(n.reported, target)
			w.send(Report{Reporter: name, Node: target, Epoch: 1, Cleared: true})
		}
	}
	n.tick = w.now.Add(simCheck)
	w.at(simCheck, func() { w.checkPeers(name) })
}

// send delivers an event to the leader over a stream.
func (w *world) send(ev Event) {
	w.at(time.Millisecond, func() { w.step(ev) })
}

// step runs the leader's Machine, now or when the leader's stall ends.
func (w *world) step(ev Event) {
	l := w.nodes[w.leader]
	if !l.hostUp {
		return
	}
	if w.now.Before(l.stalled) {
		w.at(l.stalled.Sub(w.now), func() { w.step(ev) })
		return
	}
	for _, a := range w.machine.Step(w.now, ev) {
		w.perform(a)
	}
	if d := w.machine.Deadline(); !d.IsZero() && !d.Equal(w.ticking) {
		w.ticking = d
		w.at(max(d.Sub(w.now), 0), func() {
			if w.machine.Deadline().Equal(d) {
				w.ticking = time.Time{}
				w.step(Tick{})
			}
		})
	}
}

func (w *world) perform(a Action) {
	switch a := a.(type) {
	case Verify:
		w.verify(a)
	case Declare:
		w.declared++
		w.lost[a.Node] = w.now
		w.at(5*time.Millisecond, w.members)
	case GoneUntil:
		w.wasGone++
		w.gone[a.Node] = w.now
		w.at(5*time.Millisecond, w.members)
	case Return:
		delete(w.lost, a.Node)
		delete(w.gone, a.Node)
		w.at(5*time.Millisecond, w.members)
	}
}

func (w *world) members() {
	var nodes []Node
	for _, name := range w.names {
		n := Node{Name: name}
		if _, ok := w.gone[name]; ok {
			n.State = Gone
		}
		if _, ok := w.lost[name]; ok {
			n.State = Lost
		}
		nodes = append(nodes, n)
	}
	w.step(Members{Nodes: nodes, Observers: w.observers})
}

// lead makes a node the leader; all others connect to it within half a second.
func (w *world) lead(name string) {
	w.term++
	w.leader = name
	w.machine = New(name, Defaults())
	w.ticking = time.Time{}
	w.members()
	w.step(Term{})
	term := w.term
	for _, other := range w.names {
		w.at(time.Duration(w.rng.Int64N(int64(500*time.Millisecond))), func() {
			n := w.nodes[other]
			if w.term != term || other == name || !n.hostUp || !n.agentUp {
				return
			}
			if wait := n.stalled.Sub(w.now); wait > 0 {
				w.at(wait, func() { w.step(StreamOpen{Node: other, Epoch: 1}) })
				return
			}
			w.step(StreamOpen{Node: other, Epoch: 1})
		})
	}
	for _, n := range w.nodes {
		clear(n.reported) // report again to the new leader
	}
}

// verify runs the probes of the leader and its helpers, and delivers the result.
func (w *world) verify(v Verify) {
	p := Probed{ID: v.ID, Helpers: map[string]Outcome{}}
	started := w.now
	var done time.Time
	outcome := func(prober string) (Outcome, time.Time) {
		from := w.nodes[prober]
		if !from.hostUp || !from.agentUp {
			return Unknown, started.Add(400 * time.Millisecond)
		}
		start := started
		if from.stalled.After(start) {
			start = from.stalled
		}
		o, at := w.probe(w.nodes[v.Node], start)
		if prober != w.leader && at.Sub(started) > 400*time.Millisecond {
			return Unknown, started.Add(400 * time.Millisecond)
		}
		return o, at
	}
	var at time.Time
	p.Self, at = outcome(w.leader)
	done = later(done, at)
	for _, h := range v.Helpers {
		p.Helpers[h], at = outcome(h)
		done = later(done, at)
		p.Confirmed = p.Confirmed || p.Helpers[h] != Unknown
	}
	// A quorum needs more than half of the voters. Treat every node as a voter.
	up := 0
	for _, n := range w.nodes {
		if n.hostUp && n.agentUp {
			up++
		}
	}
	p.Confirmed = 2*up > len(w.nodes) || len(w.nodes) == 2
	if p.Self == Alive {
		p.Epoch = 1
	}
	w.at(done.Sub(w.now), func() { w.step(p) })
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// probe simulates five pings within a quarter of a second. It also simulates datagrams and
// connections to a closed port; a running kernel refuses those. A stalled agent answers when it
// resumes.
func (w *world) probe(to *simNode, start time.Time) (Outcome, time.Time) {
	const every = 50 * time.Millisecond
	end := start.Add(5 * every)
	if !to.hostUp {
		return Silent, end
	}
	kernelAnswered := false
	for i := range 5 {
		sent := later(start.Add(time.Duration(i)*every), to.frozen)
		if !sent.Before(end) {
			continue
		}
		if w.roundTrip() {
			if !to.agentUp {
				return AgentGone, sent.Add(time.Millisecond)
			}
			if at := later(sent, to.stalled).Add(time.Millisecond); at.Before(end) {
				return Alive, at
			}
		}
		kernelAnswered = kernelAnswered || w.roundTrip() || i%2 == 1 && w.roundTrip()
	}
	if kernelAnswered {
		return AgentGone, end
	}
	return Silent, end
}

func (w *world) powerOff(name string) {
	n := w.nodes[name]
	n.hostUp = false
	n.agentUp = false
	n.died = w.now
}

func TestNoFalseLossUnderPacketLossAndStalls(t *testing.T) {
	t.Parallel()
	steps := 0
	gone := 0
	for seed := range seeds(20) {
		size := []int{3, 4, 5, 9, 20}[seed%5]
		w := newWorld(seed, size, 0.05)
		for range 300 {
			victim := w.nodes[w.names[w.rng.IntN(size)]]
			if w.rng.IntN(2) == 0 { // the whole host freezes for up to half a second
				victim.frozen = w.now.Add(time.Duration(w.rng.IntN(500)) * time.Millisecond)
				victim.stalled = later(victim.stalled, victim.frozen)
			} else { // the agent gets no CPU for up to 3 s, but the kernel answers
				victim.stalled = later(victim.stalled, w.now.Add(time.Duration(w.rng.IntN(3000))*time.Millisecond))
			}
			w.run(time.Second)
		}
		w.run(10 * time.Second)
		if len(w.lost) > 0 || len(w.gone) > 0 || w.declared > 0 {
			t.Errorf("seed %d, %d nodes: lost %v, gone %v, although no node failed", seed, size, w.lost, w.gone)
		}
		steps += w.steps
		gone += w.wasGone
	}
	t.Logf("%d steps, %d agents temporarily considered gone", steps, gone)
}

func TestFailureIsDetectedInTime(t *testing.T) {
	t.Parallel()
	worst := map[int]time.Duration{}
	for seed := range seeds(60) {
		size := []int{3, 4, 5, 9, 20}[seed%5]
		w := newWorld(seed, size, 0.05)
		w.run(10*time.Second + time.Duration(w.rng.Int64N(int64(time.Second))))
		victim := w.names[1+w.rng.IntN(size-1)]
		w.powerOff(victim)
		died := w.now
		w.run(20 * time.Second)
		at, ok := w.lost[victim]
		if !ok || at.Sub(died) > 1500*time.Millisecond {
			t.Errorf("seed %d, %d nodes: %s lost %v after its death, want within 1.5 s", seed, size, victim, at.Sub(died))
		}
		if len(w.lost) != 1 {
			t.Errorf("seed %d: lost %v, want only %s", seed, w.lost, victim)
		}
		worst[size] = max(worst[size], at.Sub(died))
	}
	t.Logf("worst by size: %v", worst)
}

func TestLeaderAndPeerFailTogether(t *testing.T) {
	t.Parallel()
	for seed := range seeds(30) {
		w := newWorld(seed, 7, 0.02)
		w.run(10 * time.Second)
		victim := w.names[2+w.rng.IntN(5)]
		w.powerOff(victim)
		w.powerOff(w.leader)
		first := w.leader
		w.run(700 * time.Millisecond) // the election
		second := w.names[1]
		if second == victim {
			second = w.names[2]
		}
		w.lead(second)
		started := w.now
		w.run(20 * time.Second)
		for _, dead := range []string{victim, first} {
			at, ok := w.lost[dead]
			if !ok || at.Sub(started) > 4*time.Second {
				t.Errorf("seed %d: %s lost %v into the term, want within 4 s", seed, dead, at.Sub(started))
			}
			if ok && at.Sub(started) < time.Second {
				t.Errorf("seed %d: %s lost %v into the term, want no verdict before 1 s", seed, dead, at.Sub(started))
			}
		}
		if len(w.lost) != 2 {
			t.Errorf("seed %d: lost %v, want two", seed, w.lost)
		}
	}
}

func TestAgentCrashGetsGracePeriod(t *testing.T) {
	t.Parallel()
	for seed := range seeds(30) {
		w := newWorld(seed, 5, 0.05)
		w.run(10 * time.Second)
		victim := w.names[1+w.rng.IntN(4)]
		n := w.nodes[victim]
		n.agentUp = false
		w.send(StreamClosed{victim})
		w.run(time.Duration(1+w.rng.IntN(27)) * time.Second)
		if _, ok := w.gone[victim]; !ok || len(w.lost) > 0 {
			t.Fatalf("seed %d: gone %v, lost %v, want only %s gone", seed, w.gone, w.lost, victim)
		}
		n.agentUp = true
		w.send(StreamOpen{Node: victim, Epoch: 2})
		w.run(60 * time.Second)
		if len(w.gone) > 0 || len(w.lost) > 0 {
			t.Errorf("seed %d: after the agent restarted: gone %v, lost %v, want none", seed, w.gone, w.lost)
		}

		n.agentUp = false
		w.send(StreamClosed{victim})
		w.run(29 * time.Second)
		if len(w.lost) > 0 {
			t.Errorf("seed %d: lost before the 30 s grace period ended", seed)
		}
		w.run(10 * time.Second)
		if !slices.Contains(keys(w.lost), victim) {
			t.Errorf("seed %d: lost %v after 39 s, want %s", seed, w.lost, victim)
		}
	}
}

func keys(m map[string]time.Time) []string {
	var names []string
	for name := range m {
		names = append(names, name)
	}
	return names
}

// seeds returns how many seeds a randomized test tries: n, or a tenth of it with -short.
func seeds(n uint64) uint64 {
	if testing.Short() {
		return n / 10
	}
	return n
}
