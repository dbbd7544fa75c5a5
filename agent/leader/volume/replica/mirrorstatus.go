package replica

import "github.com/skein-dev/skein/agent/object/storage"

// MirrorCopy returns a node's latest report in this term on its copy of a volume.
func (c *Controller) MirrorCopy(node, id string) (storage.MirrorCopy, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	report, ok := c.mirrors[node][id]
	return report, ok
}
