package router

import (
	"math/bits"
	"math/rand/v2"
	"sort"
	"sync/atomic"

	"github.com/skein-dev/skein/internal/network/route"
)

// A share is a backend of a rule. The rule of an Ingress has exactly one.
type share struct {
	route.Share
	backend  string // empty if the share is unusable
	upTo     uint64 // sum of the weights up to and including this share
	counters *counters
}

// A split distributes the requests of a rule among its shares.
type split struct {
	shares []share // never empty
	next   atomic.Uint64
}

// init compiles the backends of r. countersFor returns the counters for the requests to a Service.
func (s *split) init(r *route.Rule, countersFor func(routeKey) *counters) {
	add := func(config route.Share) {
		out := share{Share: config, upTo: uint64(max(config.Weight, 0))}
		if len(s.shares) > 0 {
			out.upTo += s.shares[len(s.shares)-1].upTo
		}
		if config.Problem == "" && config.Service != "" {
			out.backend = config.Backend()
		}
		key := routeKey{path: r.Path, kind: r.Kind, namespace: r.Namespace, ingress: r.Ingress, service: config.Service}
		if config.Service != "" && config.Namespace != r.Namespace {
			key.serviceNamespace = config.Namespace
		}
		out.counters = countersFor(key)
		s.shares = append(s.shares, out)
	}
	for i := range r.Shares {
		if r.Shares[i].Weight > 0 {
			add(r.Shares[i])
		}
	}
	if len(s.shares) == 0 {
		add(route.Share{Target: route.Target{Namespace: r.Namespace, Service: r.Service, Port: r.Port}})
	}
	s.next.Store(rand.Uint64())
}

// goldenStep is 2^64 divided by the golden ratio.
const goldenStep = 0x9e3779b97f4a7c15

// pick returns the share for the next request. Multiples of the golden ratio cover an interval
// evenly, so the weights hold even over a few dozen requests, which random choices would not
// achieve.
func (s *split) pick() *share {
	if len(s.shares) == 1 {
		return &s.shares[0]
	}
	position, _ := bits.Mul64(s.next.Add(goldenStep), s.shares[len(s.shares)-1].upTo)
	return &s.shares[sort.Search(len(s.shares), func(i int) bool { return position < s.shares[i].upTo })]
}
