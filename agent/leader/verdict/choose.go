package verdict

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"time"
)

// size counts the nodes that are not lost.
func (m *Machine) size() int {
	if m.live < 0 {
		m.live = 0
		for _, n := range m.nodes {
			if n.state != Lost {
				m.live++
			}
		}
	}
	return m.live
}

// healthy reports whether a node can be expected to answer.
func (m *Machine) healthy(n *node) bool {
	return n.state == OK && n.since.IsZero() && n.stream != streamClosed && !n.udpBlocked
}

// reporters returns the sorted names of the observers whose reports about n currently count. An
// observer that is itself suspect may be the node that is cut off, so its report counts only if n
// has no healthy observer.
func (m *Machine) reporters(now time.Time, n *node) []string {
	var names, unhealthy []string
	for by, until := range n.reports {
		r := m.nodes[by]
		if !now.Before(until) || r == nil || r.state == Lost {
			delete(n.reports, by)
			continue
		}
		if m.healthy(r) {
			names = append(names, by)
		} else if r.state == OK && !r.udpBlocked {
			unhealthy = append(unhealthy, by)
		}
	}
	if m.healthyObservers(n) == 0 {
		names = append(names, unhealthy...)
	}
	slices.Sort(names)
	return names
}

// requiredReports returns how many observers must report a node: two, unless fewer are healthy.
func (m *Machine) requiredReports(n *node) int {
	return max(1, min(minReports, m.healthyObservers(n)))
}

// healthyObservers counts a node's healthy observers.
func (m *Machine) healthyObservers(n *node) int {
	count := 0
	for _, by := range m.observers(n.name) {
		if r := m.nodes[by]; r != nil && r != n && m.healthy(r) {
			count++
		}
	}
	return count
}

// helpers picks the nodes that help to verify n. It prefers healthy ones, and varies the choice
// between attempts.
func (m *Machine) helpers(now time.Time, n *node) []string {
	type candidate struct {
		name string
		rank uint64
	}
	var candidates []candidate
	for _, h := range m.nodes {
		if h.name == m.self || h == n || h.state == Lost {
			continue
		}
		hash := fnv.New64a()
		_, _ = fmt.Fprintf(hash, "%s %s %d", n.name, h.name, n.attempt)
		rank := hash.Sum64() >> 2
		switch {
		case !m.healthy(h):
			rank |= 1 << 63
		case !h.failed.IsZero() && now.Sub(h.failed) < helperBackoff:
			rank |= 1 << 62
		}
		candidates = append(candidates, candidate{h.name, rank})
	}
	slices.SortFunc(candidates, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.name, b.name))
	})
	want := min(maxHelpers, len(candidates)) // at most N-2: all but the leader and n
	names := make([]string, 0, want)
	for _, c := range candidates[:want] {
		names = append(names, c.name)
	}
	return names
}
