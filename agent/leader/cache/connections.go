package cache

// Connections counts a Pod's open connections through Services. It is never written to the Raft
// log. The zero value means unknown, not zero connections.
type Connections struct {
	Open    int64 // lower bound
	Counted bool  // the Pod's own node is among those that reported
}

// SetConnections records a Pod's connections if the Pod still exists. The caller holds the cache's
// lock.
func (c *Cache) SetConnections(pod *Pod, conns Connections) {
	if p := c.Pods[pod.Key]; p != nil && p.Uid == pod.Uid && p.Connections != conns {
		next := *p
		next.Connections = conns
		c.PutPod(&next)
	}
}
