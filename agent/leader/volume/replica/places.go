package replica

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// The Raft log may be older than the data on the nodes' disks. This happens after the log was
// restored or recovered, or when a host rejoins under another name. A volume's directory therefore
// records the volume's ID and its owner's generation, and the directory with the highest generation
// is authoritative.
//
// If the log has never been rolled back, no node can have a higher generation than the log has
// issued. A node that reports one is trying to take over another node's volume.

// reportTimeout is how long a new leader waits for all nodes' reports before it trusts the highest
// generation it has seen.
const reportTimeout = time.Minute

// Places describes the volume data on a node's disk.
type Places struct {
	Own         map[string]int64 // generations of the volumes that the node owns, by ID
	Quarantined []storage.QuarantinedData
	// Origins lists the replicas that were promoted to become the node's own volumes.
	Origins []Origin
	// Inventory is nil if the node has not reported one.
	Inventory *Inventory
}

// An Origin describes a replica that was promoted when its node became the volume's owner.
type Origin struct {
	ID         string // volume ID
	Generation int64  // generation of the owner that sent the replica
	At         time.Time
}

// covers reports whether the replica contained all of the quarantined data a. Both timestamps come
// from the earlier owner's clock, and the time of the last write is known only to the second.
func (o Origin) covers(a storage.QuarantinedData) bool {
	return o.ID == a.ID && o.Generation == a.Generation && !a.Written.IsZero() && !o.At.Before(a.Written.Add(time.Second))
}

// A termState is the leader's in-memory state about volumes. It starts empty in each term.
type termState struct {
	start         time.Time
	podsGoneSince map[string]time.Time // by volume ID: since when the lost owner has had no Pods in the store
	lastWarning   map[string]string    // last failover warning, by ID
	failing       map[string]time.Time // by image ID: since when a mirror has had a problem

	suitable      map[suitabilityKey]suitability
	suitableSince time.Time
}

func newTermState() termState {
	return termState{start: time.Now(), podsGoneSince: map[string]time.Time{}, lastWarning: map[string]string{}, failing: map[string]time.Time{}}
}

// Placed records which volumes a node has on its disk. It returns the current generation of each
// such volume that another node now owns, or that is now mirrored.
func (c *Controller) Placed(node string, places Places) map[string]int64 {
	absent := c.absences(node, places)
	c.mu.Lock()
	for key := range absent {
		_, absent[key] = c.absent[node][key]
	}
	old, reported := c.places[node]
	absentBefore := c.absent[node]
	c.places[node] = places
	c.absent[node] = absent
	c.mu.Unlock()
	changed := !reported || !maps.Equal(old.Own, places.Own) || !slices.Equal(old.Quarantined, places.Quarantined) || !slices.Equal(old.Origins, places.Origins)
	if changed || !maps.Equal(absent, absentBefore) {
		c.queue.Add(controller.Everything)
	}
	out := map[string]int64{}
	for id := range places.Own {
		row, ok := c.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: id})
		if !ok {
			continue
		}
		if v, err := c.read(row); err == nil && v != nil && (v.owner() != node || v.own.Mirrored) {
			out[id] = v.own.Generation
			if changed && places.Own[id] > out[id] && !c.mayBeNewer(v, node) {
				c.Log.Warn("ignoring a volume reported by a node that it was never assigned to", "node", node, "volume", id, "owner", v.owner())
			}
		}
	}
	return out
}

// forgetRemovedNodes drops the reports of nodes that have left the cluster. Otherwise a volume that
// was abandoned together with its node would be recreated from the node's last report.
func (c *Controller) forgetRemovedNodes() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name := range c.places {
		if _, exists := c.Store.Get(state.Key{Kind: object.KindNode, Name: name}); !exists {
			delete(c.places, name)
			delete(c.absent, name)
			delete(c.mirrors, name)
			delete(c.orphans, name)
		}
	}
}

// mayBeNewer reports whether a node can legitimately have a later generation of a volume than the
// Raft log.
func (c *Controller) mayBeNewer(v *volume, node string) bool {
	return node == v.owner() || c.generation() > 0
}

// place assigns a volume to the node that has its newest generation, and records which nodes have
// data from earlier owners.
func (p *pass) place(v *volume) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	generation := v.own.Generation
	if p.places[v.owner()].Own[v.id()] > 0 {
		v.own.New = false // the volume's Pod may have exited before it was reported as running
	}
	best := ""
	bestGeneration := generation
	var quarantined []storage.QuarantinedData
	for _, name := range slices.Sorted(maps.Keys(p.places)) {
		places := p.places[name]
		if g := places.Own[v.id()]; !v.own.Mirrored && (g > bestGeneration && p.mayBeNewer(v, name) ||
			g == bestGeneration && (p.nodes[v.owner()] == nil || v.state.Missing() && name != v.owner()) && p.nodes[name] != nil) {
			best = name
			bestGeneration = g
		}
		for _, a := range places.Quarantined {
			if a.ID == v.id() && !p.ownerCovers(v, a) {
				a.Node = name
				quarantined = append(quarantined, a)
			}
		}
	}
	if best == "" {
		if p.allReported() {
			v.state.Quarantined = quarantined
		}
		return nil
	}
	text := "now using the data found on " + best + " because " + v.owner() + " has left the cluster or lost the data"
	if bestGeneration > generation {
		text = "now using the data on " + best + " because that data is newer than the cluster's record of the volume"
	}
	p.event(v, corev1.EventTypeWarning, "DataFound", text)
	if best != v.owner() {
		storage.SetVolumeNode(v.PersistentVolume, best)
		v.Copies = without(v.Copies, best)
	}
	v.Move = nil
	v.state.MissingSince = time.Time{}
	v.own.Generation = bestGeneration
	return nil
}

// ownerCovers reports whether a volume's owner is ready and has all of the quarantined data a. Such
// data need not be reported to the user. If the owner is lost, the quarantined data may be the only
// copy. The caller holds p.mu.
func (p *pass) ownerCovers(v *volume, a storage.QuarantinedData) bool {
	owner := p.nodes[v.owner()]
	return owner != nil && owner.ready && slices.ContainsFunc(p.places[v.owner()].Origins, func(o Origin) bool { return o.covers(a) })
}

func without(copies []storage.VolumeReplica, node string) []storage.VolumeReplica {
	return slices.DeleteFunc(copies, func(c storage.VolumeReplica) bool { return c.Node == node })
}

// allReported reports whether every ready node has reported its disk, or reportTimeout has passed.
// The caller holds p.mu.
func (p *pass) allReported() bool {
	if time.Since(p.start) > reportTimeout {
		return true
	}
	for name, n := range p.nodes {
		if _, reported := p.places[name]; n.ready && !reported {
			return false
		}
	}
	return true
}

// recoverVolumes recreates a missing PersistentVolume if a claim refers to it and some node has its
// data. This happens after the Raft log was restored from a snapshot, or when a removed node
// returns.
func (p *pass) recoverVolumes() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	found := map[string]string{} // the node with the highest generation, by ID
	for _, name := range slices.Sorted(maps.Keys(p.places)) {
		for id, g := range p.places[name].Own {
			if _, ok := p.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: id}); !ok && g > p.places[found[id]].Own[id] {
				found[id] = name
			}
		}
	}
	mirrored := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(p.mirrors)) {
		for id := range p.mirrors[name] {
			if _, ok := p.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: id}); !ok && p.generation() > 0 {
				found[id] = name
				mirrored[id] = true // confirmMirror finds the primary
			}
		}
	}
	if len(found) == 0 {
		return nil
	}
	if !p.allReported() {
		p.after(5 * time.Second)
		return nil
	}
	for _, row := range p.Store.List(object.KindPersistentVolumeClaim, "", "") {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		id := claim.Spec.VolumeName
		node := found[id]
		if node == "" || claim.DeletionTimestamp != nil {
			continue
		}
		delete(found, id) // bind the volume to only one claim
		v := storage.ProvisionedVolume{Claim: claim, Node: node, UID: p.UID(), Now: controller.Stamp(p.now)}.Object()
		v.Name = id
		v.Spec.CSI.VolumeHandle = id
		storage.SetOwnership(v, storage.Ownership{Generation: max(1, p.places[node].Own[id]), Mirrored: mirrored[id]})
		storage.BindClaim(claim, v)
		for _, write := range []struct {
			obj     object.Object
			version uint64
		}{{v, 0}, {claim, row.Version}} {
			op, err := object.Put(write.obj, write.version)
			if err != nil {
				return err
			}
			p.ops = append(p.ops, op)
		}
		p.events = append(p.events, controller.NewEvent(controller.AboutObject(claim), corev1.EventTypeNormal, "DataFound", "found the volume's data on "+node))
	}
	return nil
}

// warnOnce records a warning about why a volume cannot fail over, unless it repeats the previous
// one.
func (p *pass) warnOnce(v *volume, reason, text string) {
	if p.lastWarning[v.id()] != text {
		p.lastWarning[v.id()] = text
		p.event(v, corev1.EventTypeWarning, reason, text)
	}
}

// podsGoneFor returns how long a volume's lost owner has had no Pods in the store.
func (p *pass) podsGoneFor(v *volume) time.Duration {
	since, known := p.podsGoneSince[v.id()]
	if !known {
		since = time.Now()
		p.podsGoneSince[v.id()] = since
	}
	return time.Since(since)
}

func (p *pass) forget(v *volume) {
	delete(p.podsGoneSince, v.id())
	delete(p.lastWarning, v.id())
}
