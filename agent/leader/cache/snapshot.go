package cache

import (
	"context"
	"maps"

	"github.com/skein-dev/skein/consensus/state"
)

// Load fills a new cache from the store once, instead of following the store. The result is a
// snapshot that the caller may change to ask what would happen. It has the suspect and flapping
// nodes and the disk measurements of live, whose lock is held only to copy them. It omits
// terminating Pods, because their capacity is about to be free.
func (c *Cache) Load(ctx context.Context, store *state.Store, live *Cache) error {
	live.Lock()
	c.suspect = maps.Clone(live.suspect)
	c.flapping = maps.Clone(live.flapping)
	live.Unlock()
	for batch, err := range c.batches(ctx, store) {
		if err != nil {
			return err
		}
		c.apply(batch)
		break
	}
	live.Lock()
	c.View.Disks.CopyMeasurements(live.View.Disks)
	live.Unlock()

	c.omitted = map[string][]*Pod{}
	for key, p := range c.Pods {
		if !p.Deleting {
			continue
		}
		c.RemovePod(key)
		if p.Holds() {
			c.omitted[p.Node] = append(c.omitted[p.Node], p)
		}
	}
	return nil
}

// SupposeTerminating calls do while the terminating Pods of a node still hold their capacity in a
// snapshot. It does not call do if the node has no such Pods.
func (c *Cache) SupposeTerminating(node string, do func()) {
	pods := c.omitted[node]
	if len(pods) == 0 {
		return
	}

	for _, p := range pods {
		c.View.PutPod(p.Placed())
	}
	do()
	for _, p := range pods {
		c.View.RemovePod(p.Placed().Key)
	}
}

// IsSuspect reports whether a node is suspected to be down. The caller holds the cache's lock.
func (c *Cache) IsSuspect(node string) bool { return c.suspect[node] }

// SupposeVolume changes the node of a claim's volume in a snapshot, until undo is called.
func (c *Cache) SupposeVolume(claim state.Key, node string) (undo func()) {
	if c.Claims[claim] == nil || c.Volumes[c.Claims[claim].Volume] == nil {
		return func() {}
	}
	v := c.Volumes[c.Claims[claim].Volume]
	before := *v
	v.Node = node
	v.MovesTo = ""
	v.Reverting = false
	v.Missing = false
	c.syncClaim(claim)
	return func() {
		*v = before
		c.syncClaim(claim)
	}
}
