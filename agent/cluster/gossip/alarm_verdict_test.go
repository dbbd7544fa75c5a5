package gossip

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/verdict"
)

// probe models prober.probe. It sends pings and opens two TCP connections. Each ping is accompanied
// by a datagram to a closed port, until one of those is refused. The window restarts if the probing
// process was paused.
func (w *alarmWorld) probe(from, to int, window time.Duration, answer func(Outcome)) {
	p := &alarmProbe{w: w, from: from, to: to, window: window, answer: answer}
	p.begin()
}

type alarmProbe struct {
	w        *alarmWorld
	from, to int
	window   time.Duration
	answer   func(Outcome)
	started  time.Duration
	tries    int
	done     bool
	hostUp   bool // the target's kernel responded
}

func (p *alarmProbe) begin() {
	p.started = p.w.now
	p.tries++
	p.slot(0)
}

// slot runs one of the equal parts of the window, each of which starts with a ping.
func (p *alarmProbe) slot(i int) {
	switch {
	case p.done:
		return
	case i == probePings:
		p.end()
		return
	case i%2 == 1:
		p.probeClosedPort() // models the TCP probe
	}
	p.ping()
	p.w.after(max(p.started+p.window*time.Duration(i+1)/probePings-p.w.now, 0), func() {
		p.w.in(p.from, func() { p.slot(i + 1) })
	})
}

func (p *alarmProbe) ping() {
	w := p.w
	if !p.hostUp {
		p.probeClosedPort()
	}
	if w.lost() {
		return
	}
	w.after(w.latency(), func() {
		w.in(p.to, func() { // the target process replies
			if !w.lost() {
				w.after(w.latency(), func() { w.in(p.from, func() { p.finish(Alive) }) })
			}
		})
	})
}

// probeClosedPort probes the kernel, which is never paused.
func (p *alarmProbe) probeClosedPort() {
	if p.w.mute || p.w.rng.Float64() < 1-(1-alarmLoss)*(1-alarmLoss) { // lost in either direction
		return
	}
	p.w.after(2*p.w.latency(), func() { p.hostUp = true })
}

func (p *alarmProbe) end() {
	switch {
	case p.w.now-p.started >= p.window+probeLate && p.tries < probeTries:
		p.begin()
	case p.hostUp:
		p.finish(AgentGone)
	default:
		p.finish(Silent)
	}
}

func (p *alarmProbe) finish(o Outcome) {
	if !p.done {
		p.done = true
		p.answer(o)
	}
}

// report delivers an observer's report to the leader.
func (w *alarmWorld) report(r verdict.Report) {
	term := w.term
	w.after(w.stream(), func() { w.judge(term, r) })
}

// judge steps the leader's state machine, unless the term has changed.
func (w *alarmWorld) judge(term int, ev verdict.Event) {
	w.in(w.leader, func() {
		if term != w.term {
			return
		}
		if term != w.begun { // the leader queues events until its term has begun
			w.after(time.Millisecond, func() { w.judge(term, ev) })
			return
		}
		if _, ok := ev.(verdict.Report); ok {
			w.do(w.members())
		}
		w.do(ev)
	})
}

func (w *alarmWorld) do(ev verdict.Event) {
	if w.logf != nil {
		if _, ok := ev.(verdict.Members); !ok {
			w.logf("%v term %d: received %T %+v", w.now, w.term, ev, ev)
		}
	}
	for _, a := range w.host.Step(w.time(), ev) {
		w.perform(a)
	}
	d := w.host.Deadline()
	if d.IsZero() || d.Equal(w.ticking) {
		return
	}
	w.ticking = d
	term := w.term
	w.after(max(d.Sub(w.time()), 0), func() {
		w.in(w.leader, func() {
			if term == w.term && w.ticking.Equal(d) {
				w.ticking = time.Time{}
				w.do(verdict.Tick{})
			}
		})
	})
}

func (w *alarmWorld) perform(a verdict.Action) {
	if w.logf != nil {
		w.logf("%v term %d: %T %+v", w.now, w.term, a, a)
	}
	switch a := a.(type) {
	case verdict.Suspect:
		w.Suspicions++
		w.mark(3, w.index[a.Node], 0)
	case verdict.Verify:
		w.Verifications++
		w.verify(a)
	case verdict.Declare:
		w.Moves++
		w.write(a.Node, verdict.Lost, time.Time{})
	case verdict.GoneUntil:
		w.Gones++
		w.write(a.Node, verdict.Gone, a.Until)
	case verdict.Return:
		w.write(a.Node, verdict.OK, time.Time{})
	}
}

// write commits a verdict, unless the term changes first.
func (w *alarmWorld) write(node string, s verdict.State, until time.Time) {
	w.mark(4, w.index[node], int(s))
	term := w.term
	w.after(5*time.Millisecond, func() {
		w.in(w.leader, func() {
			if term == w.term {
				w.logged[node] = s
				w.until[node] = until
				w.do(w.members())
			}
		})
	})
}

func (w *alarmWorld) members() verdict.Members {
	out := make([]verdict.Node, 0, len(w.names))
	for _, name := range w.names {
		out = append(out, verdict.Node{Name: name, State: w.logged[name], Until: w.until[name]})
	}
	return verdict.Members{Nodes: out, Observers: w.ring.Observers}
}

// verify models the leader's verification: it probes, has helpers probe, and confirms its
// leadership with a quorum of voters.
func (w *alarmWorld) verify(v verdict.Verify) {
	out := verdict.Probed{ID: v.ID, Helpers: map[string]verdict.Outcome{}}
	term := w.term
	pending := len(v.Helpers) + 1
	done := false
	ended := false
	to := w.index[v.Node]
	agreed := 1
	confirmed := 2 > w.voters
	deliver := func() {
		if ended && confirmed {
			out.Confirmed = true
			w.judge(term, out)
			ended = false
		}
	}
	end := func() {
		if !done {
			done = true
			ended = true
			deliver()
		}
	}
	collect := func(o verdict.Outcome, record func()) {
		if done {
			return
		}
		record()
		pending--
		if pending == 0 || o == verdict.Alive {
			end()
		}
	}
	w.probe(w.leader, to, probeWindow, func(o Outcome) {
		collect(verdict.Outcome(o), func() { out.Self = verdict.Outcome(o) })
	})
	for _, helper := range v.Helpers {
		h := w.index[helper]
		w.after(w.stream(), func() {
			w.in(h, func() {
				w.probe(h, to, probeWindow, func(o Outcome) {
					w.after(w.stream(), func() {
						w.in(w.leader, func() { collect(verdict.Outcome(o), func() { out.Helpers[helper] = verdict.Outcome(o) }) })
					})
				})
			})
		})
	}
	for voter := range w.voters {
		if voter == w.leader {
			continue
		}
		w.after(w.stream(), func() {
			w.in(voter, func() {
				if term != w.term {
					return // the voter has a new leader
				}
				w.after(w.stream(), func() {
					w.in(w.leader, func() {
						agreed++
						if 2*agreed > w.voters {
							confirmed = true
							deliver()
						}
					})
				})
			})
		})
	}
	w.after(alarmVerify, func() { w.in(w.leader, end) })
	w.after(2*alarmVerify, func() { // no quorum responded
		w.in(w.leader, func() {
			end()
			if ended && !confirmed && term == w.term {
				ended = false
				w.judge(term, out)
			}
		})
	})
}

// maybeElect elects a new leader if the current one stays paused beyond the election timeout.
func (w *alarmWorld) maybeElect(term int) {
	if w.voters == 1 || w.electing {
		return
	}
	w.electing = true
	w.after(200*time.Millisecond+time.Duration(w.rng.Int64N(int64(400*time.Millisecond))), func() {
		w.electing = false
		if term != w.term || w.now >= w.nodes[w.leader].awake {
			return
		}
		var awake []int
		for i := range w.voters {
			if w.now >= w.nodes[i].awake {
				awake = append(awake, i)
			}
		}
		if 2*len(awake) <= w.voters {
			w.maybeElect(term) // no quorum; try again
			return
		}
		w.lead(awake[w.rng.IntN(len(awake))])
	})
}

// lead starts a new term with node as the leader.
func (w *alarmWorld) lead(node int) {
	w.Elections++
	w.term++
	w.mark(5, node, w.term)
	w.leader = node
	w.host = verdict.New(w.nodes[node].name, verdict.Defaults())
	w.ticking = time.Time{}
	term := w.term
	w.after(20*time.Millisecond, func() { // the leader's barrier
		w.in(w.leader, func() {
			if term == w.term {
				w.do(w.members())
				w.do(verdict.Term{})
				w.begun = term
				w.write(w.names[node], verdict.OK, time.Time{}) // the leader marks its own node as OK
			}
		})
	})
	for i, n := range w.nodes {
		w.after(100*time.Millisecond+w.stream(), func() {
			w.in(i, func() { // the node learns of the leader
				if term != w.term {
					return
				}
				w.step(i, event{kind: evLeader})
				if i != w.leader {
					w.after(3*w.stream(), func() { w.judge(term, verdict.StreamOpen{Node: n.name, Epoch: 1}) })
				}
			})
		})
	}
	if w.now < w.nodes[node].awake {
		w.maybeElect(term)
	}
}
