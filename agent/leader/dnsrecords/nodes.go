package dnsrecords

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object/dnszone"
)

// A node that has recovered returns to the records after a quiet period. The period doubles with
// each failure, until the node has not failed for forgetFailures.
const (
	plannedQuiet   = 5 * time.Second // after a reboot that was announced
	firstQuiet     = 30 * time.Second
	maxQuiet       = 30 * time.Minute
	forgetFailures = time.Hour
)

// trackHealth returns the history of the nodes, with their latest failures and recoveries.
func trackHealth(history []dnszone.Node, nodes []*zones.Node, now time.Time) (out []dnszone.Node) {
	byName := map[string]dnszone.Node{}
	for _, h := range history {
		byName[h.Name] = h
	}
	for _, n := range nodes {
		h, known := byName[n.Name]
		h.Name = n.Name
		switch {
		case n.Down && !h.Down && known:
			if now.Sub(h.QuietUntil.Time) > forgetFailures {
				h.Failures = 0
			}

			h.Down = true
			if !n.Leaving {
				h.Failures++
			}
		case !n.Down && h.Down:
			quiet := plannedQuiet
			if h.Failures > 0 {
				quiet = backoff(firstQuiet, maxQuiet, h.Failures)
			}
			h.Down = false
			h.QuietUntil = controller.Stamp(now.Add(quiet))
		case h.QuietUntil.Sub(now) > maxQuiet: // a former leader's clock was ahead
			h.QuietUntil = controller.Stamp(now.Add(maxQuiet))
		}
		out = append(out, h)
	}
	return out
}

// trackRecords updates which nodes are in the records, and drops the nodes that never were. A node
// counts as published from before it is added. z.Status.Nodes must be the result of trackHealth.
func trackRecords(z *dnszone.DNSZone, plan *zones.Plan, now time.Time) {
	var addresses []string
	for _, n := range z.Status.Names {
		addresses = append(addresses, n.Addresses...)
		if n.Conflict == "" || n.Conflict == dnszone.Failed {
			addresses = append(addresses, plan.Names[n.Name].Addresses()...)
		}
	}
	slices.Sort(addresses)
	addresses = slices.Compact(addresses)
	for i := range z.Status.Nodes {
		h := &z.Status.Nodes[i]
		published := slices.ContainsFunc(plan.Nodes, func(n *zones.Node) bool { return n.Name == h.Name && n.In(addresses) })
		if h.Published && !published {
			h.CachedUntil = controller.Stamp(now.Add(z.Spec.TTL.Duration + time.Second)) // Stamp rounds down
		}
		h.Published = published
	}
	z.Status.Nodes = slices.DeleteFunc(z.Status.Nodes, func(h dnszone.Node) bool { return !h.Published && h.CachedUntil.IsZero() })
}

// backoff returns a delay that starts at first and doubles with each attempt, up to limit.
func backoff(first, limit time.Duration, attempt int) time.Duration {
	return min(first<<min(attempt-1, 20), limit)
}
