package reader

import (
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/consensus/state"
)

// A remainder retains rows that may have been replaced, so there are few and they expire soon. A
// page that finds none selects and sorts its rows again.
const (
	maxRemainders     = 16
	remainderLifetime = 10 * time.Second
)

// pageKey identifies a page. It includes the query, because a client can send a token with any.
type pageKey struct {
	stored                           *resource.Stored
	namespace, labels, fields, token string
}

func (q *query) pageKey(token string) pageKey {
	return pageKey{q.res.Stored, q.namespace, q.labels.String(), q.fields.String(), token}
}

// A remainder holds the sorted rows of a list from one of its pages on.
type remainder struct {
	key    pageKey
	rows   []*state.Row
	expiry *time.Timer
}

// remainders passes the rows of a list from one page to the next, so that a list is sorted once
// however small its pages are.
type remainders struct {
	mu      sync.Mutex
	entries []*remainder // oldest first
}

func (c *remainders) put(key pageKey, rows []*state.Row) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.entries) == maxRemainders {
		c.removeLocked(0)
	}
	entry := &remainder{key: key, rows: rows}
	entry.expiry = time.AfterFunc(remainderLifetime, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if i := slices.Index(c.entries, entry); i >= 0 {
			c.removeLocked(i)
		}
	})
	c.entries = append(c.entries, entry)
}

// take removes and returns the rows for a page. It returns nil if there are none.
func (c *remainders) take(key pageKey) []*state.Row {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.entries, func(entry *remainder) bool { return entry.key == key })
	if i < 0 {
		return nil
	}
	defer c.removeLocked(i)
	return c.entries[i].rows
}

func (c *remainders) removeLocked(i int) {
	c.entries[i].expiry.Stop()
	c.entries = slices.Delete(c.entries, i, i+1)
}
