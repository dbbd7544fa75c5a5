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

// apply takes in one step of the stream and tells the subscribers.
func (c *Cache) apply(b state.Batch) {
	c.Lock()
	defer c.Unlock()
	if b.Reset {
		c.clear()
	}
	slices.SortFunc(b.Puts, func(x, y *state.Row) int { return c.rank[x.Key.Kind] - c.rank[y.Key.Kind] })
	for _, key := range b.Deletes {
		c.remove(key)
	}
	for _, row := range b.Puts {
		if err := c.put(row); err != nil {
			// A row that this build cannot read must not hold up the others.
			c.log.Error("object cannot be read", "key", row.Key, "err", err)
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
		c.setProject(row.Key.Name, object.IsProject(ns))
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
		p, err := newPodInfo(row, c.shapeOf)
		if err != nil {
			return err
		}
		c.agePod(p)
		p.Neighbour = c.neighbour(p)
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
		c.setProject(key.Name, false)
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
		if old != nil {
			c.nodeChanged(old, nil)
		}
	case object.KindPersistentVolumeClaim:
		delete(c.Claims, key)
		delete(c.stock.unbound, key)
		c.showClaim(key)
	case object.KindPersistentVolume:
		c.removeVolume(key.Name)
	case object.KindVolumeState:
		delete(c.volumeStates, key.Name) // only that of a deleted volume is removed
	case object.KindStorageClass:
		c.removeClass(key.Name)
	case object.KindPod:
		c.RemovePod(key)
	default:
		if err := c.rows[key.Kind](key, nil); err != nil {
			c.log.Error("deleted object cannot be forgotten", "key", key, "err", err)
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

func (c *Cache) nodeChanged(old, now *Node) {
	for _, w := range c.watches {
		if w.OnNode != nil {
			w.OnNode(old, now)
		}
	}
}

func (c *Cache) podChanged(old, now *Pod) {
	for _, w := range c.watches {
		if w.OnPod != nil {
			w.OnPod(old, now)
		}
	}
}

// LocalTime is when something was that a machine has put its time on, by the clock that
// durations are measured with. The clocks of machines differ and jump, so what is
// told while we follow happens now; of what was there before only its stamp
// tells, and what is from the future happens now, too. Stamps are in whole seconds;
// what was in the middle of one is taken as from its end: no Pod is trusted too soon.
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
	if old != nil && old.Evicted != "" {
		p.Eviction.At = old.Eviction.At
	} else if p.Evicted != "" {
		p.Eviction.At = c.LocalTime(p.Eviction.At)
	}
	if old != nil {
		p.CreatedAt, p.Connections = old.CreatedAt, old.Connections
		if p.Since = old.Since; p.Ready == old.Ready && p.runs == old.runs {
			return
		}
	} else {
		p.CreatedAt = c.LocalTime(p.Created)
	}
	p.Since = c.LocalTime(p.Since)
}

// ageNode trusts no stamp on a node that is away: what is due after some time
// away is due that long after this leader heard of it.
func (c *Cache) ageNode(n *Node) {
	switch old := c.Nodes[n.Place.Name]; {
	case old != nil && old.uid == n.uid && old.Ready == n.Ready && old.Reason == n.Reason:
		n.Since = old.Since
	case n.Ready == corev1.ConditionTrue:
		n.Since = c.LocalTime(n.Since)
	default:
		n.Since = time.Now()
	}
}

// shapeOf returns what the Pods of an owner ask of their node that take as much, nil if there is none
// yet.
func (c *Cache) shapeOf(owner string, takes *usage.Pod) *scheduling.Shape {
	for _, sibling := range c.ByOwner[owner] {
		if sibling.Shape.Takes.Equal(takes) {
			return sibling.Shape
		}
	}
	return nil
}

// neighbour returns the labels of a Pod as placement has them: those of its last version or of a
// sibling if they are the same.
func (c *Cache) neighbour(p *Pod) *scheduling.Labels {
	same := func(o *Pod) bool {
		return o != nil && o.Neighbour != nil && o.Neighbour.Namespace == p.Key.Namespace && maps.Equal(o.Neighbour.Set, p.Labels)
	}
	if old := c.Pods[p.Key]; same(old) {
		return old.Neighbour
	}
	for _, sibling := range c.ByOwner[p.Owner] {
		if same(sibling) {
			return sibling.Neighbour
		}
		break
	}
	return &scheduling.Labels{Namespace: p.Key.Namespace, Set: p.Labels}
}

func (c *Cache) putNode(n *Node) {
	old := c.Nodes[n.Place.Name]
	c.Nodes[n.Place.Name] = n
	if old == nil || !old.sameResources(n) {
		c.updateView(n)
	}
	c.nodeChanged(old, n)
}

// updateView tells the view of a node as it is to be used.
func (c *Cache) updateView(n *Node) {
	shown := n.Place
	shown.Ready = shown.Ready && !c.suspect[shown.Name]
	shown.Flapping = c.flapping[shown.Name]
	c.View.PutNode(shown)
}

// MarkSuspect keeps new Pods away from a node while its verdict is pending.
func (c *Cache) MarkSuspect(name string, suspect bool) {
	c.Lock()
	defer c.Unlock()
	if c.SetSuspect(name, suspect); !suspect {
		c.updated()
	}
}

// MarkFlapping keeps new Pods away from a node that is there.
func (c *Cache) MarkFlapping(name string, flapping bool) {
	c.Lock()
	defer c.Unlock()
	if delete(c.flapping, name); flapping {
		c.flapping[name] = true
	}
	if n := c.Nodes[name]; n != nil {
		c.updateView(n)
	}
	if !flapping {
		c.updated()
	}
}

// SetSuspect does what markSuspect does, where the cache is locked.
func (c *Cache) SetSuspect(name string, suspect bool) {
	if c.suspect[name] == suspect {
		return
	}
	if delete(c.suspect, name); suspect {
		c.suspect[name] = true
	}
	if n := c.Nodes[name]; n != nil {
		c.updateView(n)
	}
}

func (c *Cache) PutPod(p *Pod) {
	old := c.Pods[p.Key]
	c.forgetPod(old)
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
		c.View.Renounce(p.Placed().Key)
	}
	c.podChanged(old, p)
}

func (c *Cache) RemovePod(key state.Key) {
	p := c.Pods[key]
	if p == nil {
		return
	}
	c.forgetPod(p)
	delete(c.Pods, key)
	c.View.RemovePod(p.Placed().Key)
	c.View.Renounce(p.Placed().Key)
	c.podChanged(p, nil)
}

// forgetPod takes a Pod off the lists.
func (c *Cache) forgetPod(p *Pod) {
	if p == nil {
		return
	}
	removeFrom(c.Exclusive, p.ExclusiveIn, p.Key)
	removeFrom(c.ByNamespace, p.Key.Namespace, p.Key)
	removeFrom(c.ByNode, p.Node, p.Key)
	removeFrom(c.ByOwner, p.Owner, p.Key)
	delete(c.Unowned, p.Key)
}

// A Loss is why a node was declared lost, and when, which may not be in the log
// yet.
type Loss struct {
	Evidence string
	At       time.Time // by the wall clock
}

// RecordLosses notes why nodes are lost, for as long as this leader leads. The cache is
// locked.
func (c *Cache) RecordLosses(evidence map[string]string, now time.Time) {
	for name, text := range evidence {
		c.Losses[name] = Loss{text, now.Truncate(time.Millisecond)}
	}
}
