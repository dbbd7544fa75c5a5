package router

import "time"

// An outcome is the result of forwarding one request.
type outcome struct {
	at       time.Time
	failed   bool
	obsolete <-chan struct{} // closed once the backend has changed, which may have fixed the cause
}

// outcomes is a ring of a rule's latest outcomes.
type outcomes struct {
	ring [recentRequests]outcome
	next int
}

// observe records whether the backend responded to the request. It does not wait for the end of the
// response, or open WebSockets would not count.
func (x *exchange) observe() {
	o := outcome{time.Now(), x.failure != nil, x.state.replaced}
	c := x.counters
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.recent == nil {
		c.recent = new(outcomes)
	}
	c.recent.ring[c.recent.next] = o
	c.recent.next = (c.recent.next + 1) % recentRequests
}

// count returns the number of outcomes that are still relevant, and how many of them are failures.
func (r *outcomes) count() (requests, failures int) {
	for _, o := range &r.ring {
		select {
		case <-o.obsolete:
		default:
			if time.Since(o.at) < recentWindow {
				requests++
				if o.failed {
					failures++
				}
			}
		}
	}
	return requests, failures
}
