package cache

import (
	"github.com/skein-dev/skein/agent/object/storage"
)

// Support describes the volumes that the cluster can hold. The caller holds the cache's lock.
func (c *Cache) Support() storage.Support {
	support := storage.Support{Nodes: make(map[string]storage.NodeSupport, len(c.Nodes))}
	for name, n := range c.Nodes {
		support.Nodes[name] = n.support
	}
	return support
}

// MirrorObstacle returns why a node cannot hold a mirrored volume. It returns "" if the node can, or
// if that is unknown. The caller holds the cache's lock.
func (c *Cache) MirrorObstacle(node string) string {
	if n := c.Nodes[node]; n != nil {
		return n.support.Obstacle(node)
	}
	return ""
}
