package cache

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/agent/scheduling/usage"
	"github.com/skein-dev/skein/consensus/state"
)

// apply applies one batch of changes and notifies the subscribers.
func (c *Cache) apply(b state.Batch) {
	c.Lock()
	defer c.Unlock()
	if b.Reset {
		c.clear()
		c.LastOutage = time.Now()
	}
	slices.SortFunc(b.Puts, func(x, y *state.Row) int { return c.rank[x.Key.Kind] - c.rank[y.Key.Kind] })
	for _, key := range b.Deletes {
		c.remove(key)
	}
	for _, row := range b.Puts {
		if err := c.put(row); err != nil {
			// A row that this build cannot decode must not block the others.
			c.log.Error("cannot decode object", "key", row.Key, "err", err)
		}
	}
	c.Index = b.Index
	select {
	case <-c.Synced:
	default:
		close(c.Synced)
	}
	close(c.Changed)
	c.Changed = make(chan struct{})
	c.updated()
}

func (c *Cache) updated() {
	for _, w := range c.watches {
		if w.OnUpdate != nil {
			w.OnUpdate()
		}
	}
}

func (c *Cache) put(row *state.Row) error {
	switch row.Key.Kind {
	case object.KindNamespace:
		ns, err := object.Decode[corev1.Namespace](row)
		if err != nil {
			return err
		}
		delete(c.Terminating, row.Key.Name)
		if ns.DeletionTimestamp != nil || ns.Status.Phase == corev1.NamespaceTerminating {
			c.Terminating[row.Key.Name] = true
		}
		labels := ns.Labels
		if labels == nil {
			labels = map[string]string{}
		}
		c.namespaceChanged(row.Key.Name, labels)
	case object.KindPriorityClass:
		return c.putPriorityClass(row)
	case object.KindImage:
		img, err := newImageInfo(row)
		if err != nil {
			return err
		}
		c.Images[row.Key] = img.Name
		c.View.PutImage(img)
	case object.KindNode:
		n, err := newNodeInfo(row)
		if err != nil {
			return err
		}
		c.ageNode(n)
		c.putNode(n)
	case object.KindPersistentVolumeClaim:
		return c.putClaim(row)
	case object.KindPersistentVolume:
		return c.putVolume(row)
	case object.KindVolumeState:
		return c.putVolumeState(row)
	case object.KindStorageClass:
		return c.putClass(row)
	case object.KindPod:
		p, err := newPodInfo(row, c.siblingShape)
		if err != nil {
			return err
		}
		if p.stopped {
			c.RemovePod(p.Key)
			c.stopped[p.Key] = p.Owner
			return nil
		}
		c.releaseName(p.Key)
		c.agePod(p)
		if p.Evicted != "" && p.Deleting {
			c.LastOutage = time.Now()
		}
		p.Neighbor = c.sharedLabels(p)
		c.PutPod(p)
	default:
		return c.rows[row.Key.Kind](row.Key, row)
	}
	return nil
}

func (c *Cache) remove(key state.Key) {
	switch key.Kind {
	case object.KindNamespace:
		delete(c.Terminating, key.Name)
		c.namespaceChanged(key.Name, nil)
	case object.KindPriorityClass:
		c.removePriorityClass(key.Name)
	case object.KindImage:
		c.View.RemoveImage(c.Images[key])
		delete(c.Images, key)
	case object.KindNode:
		old := c.Nodes[key.Name]
		delete(c.Nodes, key.Name)
		delete(c.suspect, key.Name)
		delete(c.flapping, key.Name)
		c.View.RemoveNode(key.Name)
		c.View.Disks.Forget(key.Name)
		c.syncUnbound()
		if old != nil {
			c.nodeChanged(old, nil)
		}
	case object.KindPersistentVolumeClaim:
		delete(c.Claims, key)
		delete(c.inventory.unbound, key)
		c.syncClaim(key)
	case object.KindPersistentVolume:
		c.removeVolume(key.Name)
	case object.KindVolumeState:
		delete(c.volumeStates, key.Name) // a VolumeState is deleted only after its volume
	case object.KindStorageClass:
		c.removeClass(key.Name)
	case object.KindPod:
		c.RemovePod(key)
		c.releaseName(key)
	default:
		if err := c.rows[key.Kind](key, nil); err != nil {
			c.log.Error("cannot remove deleted object from the cache", "key", key, "err", err)
		}
	}
}

// releaseName notifies the subscribers if a stopped Pod had the given key until now.
func (c *Cache) releaseName(key state.Key) {
	owner, ok := c.stopped[key]
	if !ok {
		return
	}
	delete(c.stopped, key)
	for _, w := range c.watches {
		if w.OnPodFinalized != nil {
			w.OnPodFinalized(owner)
		}
	}
}

func (c *Cache) namespaceChanged(name string, labels map[string]string) {
	c.View.PutNamespace(name, labels)
	for _, w := range c.watches {
		if w.OnNamespace != nil {
			w.OnNamespace(name, labels)
		}
	}
}

func (c *Cache) nodeChanged(old, cur *Node) {
	for _, w := range c.watches {
		if w.OnNode != nil {
			w.OnNode(old, cur)
		}
	}
}

func (c *Cache) podChanged(old, cur *Pod) {
	if cur != nil && cur.Phase != corev1.PodPending && (old == nil || old.Phase != cur.Phase) && c.usesNewVolume(cur) {
		c.VolumeGeneration++
	}
	for _, w := range c.watches {
		if w.OnPod != nil {
			w.OnPod(old, cur)
		}
	}
}

// LocalTime converts a timestamp from another node to this agent's monotonic clock. Node clocks
// differ and jump, so a change that arrives after the initial sync is treated as happening now.
// Only state from the initial sync is dated by its timestamp, and a timestamp in the future is
// treated as now. Timestamps are truncated to seconds, so LocalTime assumes the end of that second.
// Otherwise a Pod could appear to have been ready for longer than it has.
func (c *Cache) LocalTime(stamp time.Time) time.Time {
	select {
	case <-c.Synced:
		return time.Now()
	default:
		return time.Now().Add(-max(0, c.wall().Sub(stamp.Add(time.Second))))
	}
}

func (c *Cache) agePod(p *Pod) {
	old := c.Pods[p.Key]
	if old != nil && old.Uid != p.Uid {
		old = nil
	}
	p.ageRuns(old)
	if old != nil && old.Evicted != "" {
		p.Eviction.At = old.Eviction.At
	} else if p.Evicted != "" {
		p.Eviction.At = c.LocalTime(p.Eviction.At)
	}
	if old != nil {
		p.CreatedAt = old.CreatedAt
		p.Connections = old.Connections
		p.Since = old.Since
		if p.Ready == old.Ready && p.runs == old.runs {
			return
		}
	} else {
		p.CreatedAt = c.LocalTime(p.Created)
	}
	p.Since = c.LocalTime(p.Since)
}

// ageRuns sets latestRun and ExitedRun. old is the Pod's previous version, or nil.
func (p *Pod) ageRuns(old *Pod) {
	p.latestRun = time.Now()
	if old == nil {
		return
	}

	p.ExitedRun = old.ExitedRun
	if p.Restarts > old.Restarts {
		p.ExitedRun = old.latestRun
	} else if p.runs == old.runs {
		p.latestRun = old.latestRun
	}
}

// ageNode sets n.Since and n.Dated. Since ignores the timestamp of a node that is not ready, so that
// timeouts start when this leader first sees that state.
func (c *Cache) ageNode(n *Node) {
	old := c.Nodes[n.Place.Name]
	sameReady := old != nil && old.uid == n.uid && old.Ready == n.Ready

	n.Dated = c.LocalTime(n.Since)
	if sameReady {
		n.Dated = old.Dated
	}

	switch {
	case sameReady && old.Reason == n.Reason:
		n.Since = old.Since
	case n.Ready == corev1.ConditionTrue:
		n.Since = c.LocalTime(n.Since)
	default:
		n.Since = time.Now()
	}
}

// siblingShape returns the shape of one of the owner's Pods with the same resource usage, or nil.
func (c *Cache) siblingShape(owner string, takes *usage.Pod) *scheduling.Shape {
	for _, sibling := range c.ByOwner[owner] {
		if !sibling.ownShape && sibling.Shape.Takes.Equal(takes) {
			return sibling.Shape
		}
	}
	return nil
}

// sharedLabels returns a Pod's labels for scheduling. If the Pod's previous version or a Pod with
// the same owner has equal labels, that value is reused.
func (c *Cache) sharedLabels(p *Pod) *scheduling.Labels {
	same := func(o *Pod) bool {
		return o != nil && o.Neighbor != nil && o.Neighbor.Namespace == p.Key.Namespace && maps.Equal(o.Neighbor.Set, p.Labels)
	}
	if old := c.Pods[p.Key]; same(old) {
		return old.Neighbor
	}
	for _, sibling := range c.ByOwner[p.Owner] {
		if same(sibling) {
			return sibling.Neighbor
		}
		break
	}
	return &scheduling.Labels{Namespace: p.Key.Namespace, Set: p.Labels}
}

func (c *Cache) putNode(n *Node) {
	old := c.Nodes[n.Place.Name]
	c.Nodes[n.Place.Name] = n
	if old != nil && old.inService() && !n.inService() {
		c.LastOutage = time.Now()
	}
	if old == nil || !old.sameResources(n) {
		c.updateView(n)
	}
	if old == nil || old.support != n.support {
		c.syncUnbound()
	}
	c.nodeChanged(old, n)
}

// updateView updates a node in the view, applying its suspect and flapping state.
func (c *Cache) updateView(n *Node) {
	node := n.Place
	node.Ready = node.Ready && !c.suspect[node.Name]
	node.Flapping = c.flapping[node.Name]
	c.View.PutNode(node)
}

// MarkSuspect keeps new Pods off a node while it is suspected to be down.
func (c *Cache) MarkSuspect(name string, suspect bool) {
	c.Lock()
	defer c.Unlock()
	c.SetSuspect(name, suspect)
	if suspect {
		c.LastOutage = time.Now() // its endpoints are removed, even if it turns out to be alive
	} else {
		c.updated()
	}
}

// MarkFlapping keeps new Pods off a node that is up but unstable.
func (c *Cache) MarkFlapping(name string, flapping bool) {
	c.Lock()
	defer c.Unlock()
	delete(c.flapping, name)
	if flapping {
		c.flapping[name] = true
	}
	if n := c.Nodes[name]; n != nil {
		c.updateView(n)
	}
	if !flapping {
		c.updated()
	}
}

// SetSuspect is like MarkSuspect, but the caller holds the cache's lock.
func (c *Cache) SetSuspect(name string, suspect bool) {
	if c.suspect[name] == suspect {
		return
	}

	delete(c.suspect, name)
	if suspect {
		c.suspect[name] = true
	}
	if n := c.Nodes[name]; n != nil {
		c.updateView(n)
	}
}

func (c *Cache) PutPod(p *Pod) {
	old := c.Pods[p.Key]
	c.unindexPod(old)
	c.Pods[p.Key] = p
	addTo(c.ByNamespace, p.Key.Namespace, p)
	addTo(c.ByNode, p.Node, p)
	addTo(c.ByOwner, p.Owner, p)
	if p.Owner == "" {
		c.Unowned[p.Key] = p
	}
	addTo(c.Exclusive, p.ExclusiveIn, p)
	switch {
	case old != nil && old.Holds() == p.Holds() && old.Placed() == p.Placed(): // only its status changed
	case p.Holds():
		c.View.PutPod(p.Placed())
	case old != nil:
		c.View.RemovePod(p.Placed().Key)
	}
	switch {
	case p.Nominated != "" && p.Waiting():
		next := p.Placed()
		next.Node = p.Nominated
		c.View.Nominate(next)
	case old != nil && old.Nominated != "":
		c.View.RemoveNomination(p.Placed().Key)
	}
	c.podChanged(old, p)
}

func (c *Cache) RemovePod(key state.Key) {
	p := c.Pods[key]
	if p == nil {
		return
	}
	c.unindexPod(p)
	delete(c.Pods, key)
	c.View.RemovePod(p.Placed().Key)
	c.View.RemoveNomination(p.Placed().Key)
	c.podChanged(p, nil)
}

// unindexPod removes a Pod from the secondary indexes.
func (c *Cache) unindexPod(p *Pod) {
	if p == nil {
		return
	}
	removeFrom(c.Exclusive, p.ExclusiveIn, p.Key)
	removeFrom(c.ByNamespace, p.Key.Namespace, p.Key)
	removeFrom(c.ByNode, p.Node, p.Key)
	removeFrom(c.ByOwner, p.Owner, p.Key)
	delete(c.Unowned, p.Key)
}

// A Loss records why and when a node was declared lost. It may not be in the Raft log yet.
type Loss struct {
	Evidence string
	At       time.Time // wall time
}

// RecordLosses remembers, for the rest of the term, why nodes were declared lost. The caller holds
// the cache's lock.
func (c *Cache) RecordLosses(evidence map[string]string, now time.Time) {
	for name, text := range evidence {
		c.Losses[name] = Loss{text, now.Truncate(time.Millisecond)}
	}
}
