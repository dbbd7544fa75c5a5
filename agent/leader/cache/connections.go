package cache

// Connections are those that a Pod has open through Services. They are never in the log. The
// zero value says that nothing is known, which is not the same as that there are none.
type Connections struct {
	Open    int64 // at least
	Counted bool  // its own node is among those that have told
}

// SetConnections notes those of a Pod, if that is still there. The cache is locked.
func (c *Cache) SetConnections(of *Pod, to Connections) {
	if p := c.Pods[of.Key]; p != nil && p.Uid == of.Uid && p.Connections != to {
		next := *p
		next.Connections = to
		c.PutPod(&next)
	}
}
