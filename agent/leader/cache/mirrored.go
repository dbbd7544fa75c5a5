package cache

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// HasMirroredData reports whether a claim is bound to a mirrored volume that has a file system. The
// cache must be locked.
func (c *Cache) HasMirroredData(namespace, name string) bool {
	claim := c.Claims[state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}]
	if claim == nil {
		return false
	}
	v := c.Volumes[claim.Volume]
	return v != nil && v.state.Mirror != nil && v.state.Mirror.Formatted && storage.OwnershipOf(c.inventory.Volumes[v.Name]).Mirrored
}

// MayRun reports whether a Pod may have a running container that its node is able to stop. The
// cache must be locked.
func (c *Cache) MayRun(p *Pod) bool {
	n := c.Nodes[p.Node]
	return n != nil && !n.Lost() && !p.Finished()
}
