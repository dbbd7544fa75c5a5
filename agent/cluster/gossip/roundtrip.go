package gossip

import (
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// roundTrips records the latency of memberlist's probes. memberlist probes one member at a time, at
// most twice per second.
type roundTrips struct {
	mu   sync.Mutex
	last map[string]time.Duration
}

// AckPayload returns nil, because older builds read no payload.
func (*roundTrips) AckPayload() []byte { return nil }

// NotifyPingComplete records the latency of a successful probe.
func (r *roundTrips) NotifyPingComplete(other *memberlist.Node, took time.Duration, _ []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil {
		r.last = map[string]time.Duration{}
	}
	r.last[other.Name] = took
}

// RoundTrip returns the latency of the last successful probe of a member, or 0 if there has been
// none since this agent started. It includes scheduling delay on the member.
func (g *Gossip) RoundTrip(name string) time.Duration {
	g.roundTrips.mu.Lock()
	defer g.roundTrips.mu.Unlock()
	return g.roundTrips.last[name]
}
