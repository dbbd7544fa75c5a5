package verdict

import (
	"slices"
	"time"
)

// A breaker delays verdicts when many nodes become suspect at once. In that situation, a failure of
// the leader's network link is more likely than a failure of all those nodes.
type breaker struct {
	suspicions []suspicion // the latest suspicion of each node within the window
	tripped    bool
	until      time.Time // no verdicts before this time
	batchSize  int       // verdicts per batch
	batchStart time.Time // start of the current batch
	lost       int       // verdicts in the current batch
}

// A suspicion records when a node became suspect.
type suspicion struct {
	node string
	at   time.Time
}

// recordSuspicion counts a node that has become suspect, and trips the breaker if there are too
// many. Repeated suspicions of one node count once.
func (m *Machine) recordSuspicion(now time.Time, n *node) {
	b := &m.breaker
	b.suspicions = slices.DeleteFunc(b.suspicions, func(s suspicion) bool { return now.Sub(s.at) > m.rules.Burst || s.node == n.name })
	b.suspicions = append(b.suspicions, suspicion{n.name, now})
	size := m.size()
	threshold := max(minBurst, (size*burstPercent+99)/100)
	if b.tripped || len(b.suspicions) <= threshold {
		return
	}
	b.tripped = true
	b.until = now.Add(m.rules.Burst)
	b.batchSize = threshold
	b.batchStart = time.Time{}
	b.lost = 0
	m.emit(Slow{Suspects: len(b.suspicions), Batch: threshold, Until: b.until})
}

// allowedAt returns the earliest time at which a node may be declared lost.
func (b *breaker) allowedAt(now time.Time, n *node, rules Rules) time.Time {
	if !b.tripped {
		return now
	}
	at := maxTime(b.until, n.since.Add(rules.Burst))
	if now.Before(at) {
		return at
	}
	if b.batchStart.IsZero() || now.Sub(b.batchStart) >= rules.Batch {
		b.batchStart = now
		b.lost = 0
	}
	if b.lost >= b.batchSize {
		return b.batchStart.Add(rules.Batch)
	}
	return now
}

// resetIfIdle resets the breaker once nothing is left to decide, and reports whether it did.
func (b *breaker) resetIfIdle(idle bool, now time.Time) bool {
	if !b.tripped || !idle || now.Before(b.until) {
		return false
	}
	*b = breaker{}
	return true
}

func (b *breaker) shift(late time.Duration) {
	for i := range b.suspicions {
		b.suspicions[i].at = b.suspicions[i].at.Add(late)
	}
	for _, t := range []*time.Time{&b.until, &b.batchStart} {
		if !t.IsZero() {
			*t = t.Add(late)
		}
	}
}
