package cache

import "github.com/skein-dev/skein/agent/object/storage"

// NewMirror describes a new mirrored volume on a node that need not be reserved; see
// [storage.Ownership]. The caller holds the cache's lock.
func (c *Cache) NewMirror(node string) (thin bool, deviceSize int64) {
	if c.inventory.NoMirrors {
		return false, 0
	}
	for _, n := range c.Nodes {
		deviceSize = max(deviceSize, n.Place.Disk)
	}
	return true, storage.MirrorSizeFor(deviceSize)
}

// MirrorObstacle returns why a node cannot hold a mirrored volume. It returns "" if the node can, or
// if that is unknown. The caller holds the cache's lock.
func (c *Cache) MirrorObstacle(node string) string {
	return ""
}
