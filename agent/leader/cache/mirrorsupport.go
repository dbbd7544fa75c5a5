package cache

import (
	"math"

	"github.com/skein-dev/skein/agent/object/storage"
)

// Support describes the volumes that the cluster can hold. The caller holds the cache's lock.
func (c *Cache) Support() storage.Support {
	support := storage.Support{Format: math.MaxUint32, Nodes: make(map[string]storage.NodeSupport, len(c.Nodes))}
	if c.Format != nil {
		support.Format = c.Format()
	}
	for name, n := range c.Nodes {
		support.Nodes[name] = n.support
	}
	return support
}

// NewMirror describes a new mirrored volume on a node that need not be reserved; see
// [storage.Ownership]. The caller holds the cache's lock.
func (c *Cache) NewMirror(node string) (thin bool, deviceSize int64) {
	support := c.Support()
	if support.ThinObstacle() != "" {
		return false, 0
	}
	return true, support.DeviceSize(node)
}

// MirrorObstacle returns why a node cannot hold a mirrored volume. It returns "" if the node can, or
// if that is unknown. The caller holds the cache's lock.
func (c *Cache) MirrorObstacle(node string) string {
	if n := c.Nodes[node]; n != nil {
		return n.support.Obstacle(node)
	}
	return ""
}
