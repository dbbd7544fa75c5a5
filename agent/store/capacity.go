package store

import (
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// maxState limits all stored objects together, in bytes of JSON. Every voter keeps them in memory.
	maxState = 512 << 20
	// smallGrowth is how much a write may add to a full state by changing an object, or by creating a
	// Lease or a token. Users can therefore still scale, drain and log in, and operators keep running.
	smallGrowth = 2 << 10
)

// capacity estimates the size of the state. It adds the growth of each write to the last
// measurement, because measuring visits every row.
type capacity struct {
	limit int

	mu       sync.Mutex
	used     int
	measured time.Time
}

// reserve reports whether the state has room to grow by the given number of bytes.
func (c *capacity) reserve(rows *state.Store, growth int, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	// The estimate omits deletions and controllers' writes, and includes writes that failed.
	if age := now.Sub(c.measured).Abs(); age >= time.Minute || age >= time.Second && c.used+growth > c.limit {
		c.used = 0
		c.measured = now
		for _, row := range rows.List(state.AllKinds, "", "") {
			c.used += len(row.Body)
		}
	}
	if c.used+growth > c.limit {
		return false
	}
	c.used += growth
	return true
}

// checkCapacity rejects a write that would make the state exceed its limit.
func (s *Store) checkCapacity(w *write, op *logv1.Op) error {
	growth := len(op.GetPut().GetBody())
	if w.before != nil {
		growth -= len(w.before.Body)
	}
	if growth <= 0 || w.by.exempt(ruleCapacity) || s.capacity.reserve(s.state(), growth, s.cfg.Now()) {
		return nil
	}
	if growth <= smallGrowth && (w.before != nil || w.kind.Name == object.KindLease || w.kind.Name == object.KindToken) {
		return nil
	}
	return errorf(Forbidden, "delete objects that are no longer needed, such as old Helm releases and reports",
		"cannot store %s: the cluster's objects have reached their limit of %d MiB%s", describeKey(object.KeyOf(w.next)), s.capacity.limit>>20, nothingChanged)
}
