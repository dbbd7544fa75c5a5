package selftest

import "time"

// A failure is confirmed once every probe has been lost for at least minFailures rounds and for at
// least a timeout. The rounds rule out random packet loss and a stall of this agent. The timeout
// gives other nodes time to apply a change. Local failures have a shorter timeout than peer
// failures, so that peers learn of a local failure before they would report it themselves.
const (
	minFailures = 5

	fallbackTimeout = 4 * time.Second // short, because the peer already responds through VXLAN
	localTimeout    = 7 * time.Second
	peerTimeout     = 12 * time.Second
	newPeerTimeout  = 18 * time.Second // for a peer that has never responded
)

// A check tracks one kind of probe to one destination.
type check struct {
	sentAt   time.Time // zero outside a round
	answered bool      // a reply arrived in this round
	timeout  time.Duration

	passedOnce bool
	failures   int           // number of consecutive failed rounds
	since      time.Time     // start of the first failed round
	failedFor  time.Duration // from since to the end of the last failed round
}

func (c *check) begin(timeout time.Duration) {
	c.sentAt = time.Now()
	c.answered = false
	c.timeout = timeout
}

// finish ends the current round, if there is one.
func (c *check) finish() {
	switch {
	case c.sentAt.IsZero():
	case c.answered:
		*c = check{passedOnce: true}
	default:
		c.failures++
		if c.failures == 1 {
			c.since = c.sentAt
		}
		c.sentAt = time.Time{}
		c.failedFor = time.Since(c.since)
	}
}

// reset discards the failures and the current round.
func (c *check) reset() { *c = check{passedOnce: c.passedOnce} }

func (c *check) failing() bool { return c.failures > 0 }

func (c *check) confirmed() bool { return c.failures >= minFailures && c.failedFor >= c.timeout }

func (c *check) copies() int {
	if c.failing() {
		return retryCopies
	}
	return 1
}
