package consensus

import (
	"fmt"
	"strings"
	"sync/atomic"
)

// simCounts counts events, to detect a simulation that exercises nothing.
type simCounts struct {
	done, rejected, unknown, reads, changes, restarts, powerLosses, installs, resets atomic.Int64
}

type simCount struct {
	name string
	n    *atomic.Int64
}

func (c *simCounts) all() []simCount {
	return []simCount{
		{"writes", &c.done},
		{"rejected writes", &c.rejected},
		{"unknown outcomes", &c.unknown},
		{"reads", &c.reads},
		{"voter changes", &c.changes},
		{"restarts", &c.restarts},
		{"power losses", &c.powerLosses},
		{"snapshot installs", &c.installs},
		{"resets", &c.resets},
	}
}

func (c *simCounts) add(o *simCounts) {
	for i, n := range o.all() {
		c.all()[i].n.Add(n.n.Load())
	}
}

func (c *simCounts) String() string {
	var parts []string
	for _, n := range c.all() {
		parts = append(parts, fmt.Sprint(n.n.Load(), " ", n.name))
	}
	return strings.Join(parts, ", ")
}
