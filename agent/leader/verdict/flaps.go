package verdict

import "time"

// Flapping is scored with a leaky bucket. A withdrawn suspicion adds one point, a return from being
// lost adds two, and one point leaks per minute. Each point above flapThreshold doubles two delays:
// the time until the node gets new Pods again, and the extra time before its next loss is declared.
// The first two consecutive returns therefore cause no delay. maxFlapPoints bounds both delays and
// how long the history is kept.
const (
	flapThreshold    = 4
	maxFlapPoints    = 10
	flapLeak         = time.Minute // per point
	baseTrustDelay   = 15 * time.Second
	maxTrustDelay    = 5 * time.Minute
	baseDeclareDelay = time.Second
	maxDeclareDelay  = 30 * time.Second
)

// flaps holds the flapping score of one node.
type flaps struct {
	points int
	leaked time.Time // when a point last leaked
	until  time.Time // no new Pods before this time; zero if trusted
}

// add adds points and returns the number of points above flapThreshold.
func (f *flaps) add(now time.Time, points int) (excess int) {
	f.leak(now)
	f.points = min(f.points+points, maxFlapPoints)
	return max(f.points-flapThreshold, 0)
}

func (f *flaps) leak(now time.Time) {
	if f.points == 0 {
		f.leaked = now
		return
	}
	expired := int(now.Sub(f.leaked) / flapLeak)
	if expired <= 0 {
		return
	}
	f.leaked = f.leaked.Add(time.Duration(expired) * flapLeak)
	f.points -= expired
	if f.points <= 0 {
		f.points = 0
		f.leaked = now
	}
}

// declareDelay returns the extra delay before the node may be declared lost.
func (f *flaps) declareDelay(now time.Time) time.Duration {
	f.leak(now)
	return backoff(baseDeclareDelay, max(f.points-flapThreshold, 0), maxDeclareDelay)
}

// backoff returns base doubled n-1 times, capped at limit, or 0 if n is not positive.
func backoff(base time.Duration, n int, limit time.Duration) time.Duration {
	if n <= 0 {
		return 0
	}
	return min(base<<min(n-1, 20), limit)
}

// flapped records that a node has returned, and keeps new Pods off the node if it has flapped too
// often. At most half of the nodes are distrusted in this way, because the Pods must run somewhere.
func (m *Machine) flapped(now time.Time, n *node, points int) {
	excess := n.flaps.add(now, points)
	if excess == 0 || m.countDistrusted(n)*2 > m.size() {
		return
	}
	n.flaps.until = now.Add(backoff(baseTrustDelay, excess, maxTrustDelay))
	m.activate(n)
	m.emit(Distrust{Node: n.name, Until: n.flaps.until})
}

// countDistrusted returns the number of nodes that would be distrusted if n were.
func (m *Machine) countDistrusted(n *node) int {
	count := 1
	for _, o := range m.active {
		if o != n && o.state != Lost && !o.flaps.until.IsZero() {
			count++
		}
	}
	return count
}

// updateTrust trusts a node again once its delay has passed. It returns the end of the delay, or
// zero if there is none.
func (m *Machine) updateTrust(now time.Time, n *node) time.Time {
	if n.flaps.until.IsZero() || now.Before(n.flaps.until) {
		return n.flaps.until
	}
	n.flaps.until = time.Time{}
	m.emit(Trust{Node: n.name})
	return time.Time{}
}
