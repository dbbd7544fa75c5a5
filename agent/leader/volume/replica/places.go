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

// The log may know less than the disks: after it was restored or recovered, or when a machine
// comes back under another name. The folder of a volume has its ID and the generation of its
// owner, and the highest generation is the volume. Where the log has never gone back nobody has a
// higher one than it gave out: a node that says so wants the data of others.

// allHeard is how long a new leader waits for what every node has before it believes the highest
// generation to be the last.
const allHeard = time.Minute

// Places is what a node has on its disk.
type Places struct {
	Own    map[string]int64 // volumes' own folders: the generations by ID
	Asides []storage.VolumeAside
	// Origins are the copies that own folders have gone on from.
	Origins []Origin
	// Inventory is nil if the node has not reported one.
	Inventory *Inventory
}

// An Origin is the copy that an owner of a volume has gone on from.
type Origin struct {
	ID         string // of the volume
	Generation int64  // of the owner that the copy was of
	At         time.Time
}

// has tells whether the copy had all that an earlier owner has left. That one's clock gave both moments, of
// which the last write is known to the second.
func (o Origin) has(a storage.VolumeAside) bool {
	return o.ID == a.ID && o.Generation == a.Generation && !a.Written.IsZero() && !o.At.Before(a.Written.Add(time.Second))
}

// A memory is what a leader knows of volumes beside the log. It begins empty with each term.
type memory struct {
	began time.Time
	free  map[string]time.Time // since when no Pod of a lost owner is in the log, by ID
	told  map[string]string    // what was last said of a volume that cannot go on, by ID

	suitable      map[suitabilityKey]suitability
	suitableSince time.Time
}

func newMemory() memory {
	return memory{began: time.Now(), free: map[string]time.Time{}, told: map[string]string{}}
}

// Placed hears what a node has on its disk, and answers with the generations of the owners that
// these volumes have now.
func (c *Controller) Placed(node string, has Places) map[string]int64 {
	absent := c.absences(node, has)
	c.mu.Lock()
	for key := range absent {
		_, absent[key] = c.absent[node][key]
	}
	old, heard := c.places[node]
	absentBefore := c.absent[node]
	c.places[node], c.absent[node] = has, absent
	c.mu.Unlock()
	news := !heard || !maps.Equal(old.Own, has.Own) || !slices.Equal(old.Asides, has.Asides) || !slices.Equal(old.Origins, has.Origins)
	if news || !maps.Equal(absent, absentBefore) {
		c.queue.Add(controller.Everything)
	}
	out := map[string]int64{}
	for id := range has.Own {
		row, there := c.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: id})
		if !there {
			continue
		}
		if v, err := c.read(row); err == nil && v != nil && v.owner() != node {
			out[id] = storage.VolumeGeneration(v.PersistentVolume)
			if news && has.Own[id] > out[id] && !c.mayBeNewer(v, node) {
				c.Log.Warn("a node says that it owns a volume which it was never given; it is not believed", "node", node, "volume", id, "owner", v.owner())
			}
		}
	}
	return out
}

// forgetRemovedNodes drops the reports of nodes that have left the cluster. Otherwise volumes that
// were given up with a node would be recovered from its last report.
func (c *Controller) forgetRemovedNodes() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name := range c.places {
		if _, exists := c.Store.Get(state.Key{Kind: object.KindNode, Name: name}); !exists {
			delete(c.places, name)
			delete(c.absent, name)
		}
	}
}

// mayBeNewer tells whether a node can have a later generation of a volume than the log.
func (c *Controller) mayBeNewer(v *volume, node string) bool {
	return node == v.owner() || c.cfg.Recovered != nil && c.cfg.Recovered()
}

// place follows a volume to the node that has the newest generation of it, and notes who has data
// of earlier owners.
func (p *pass) place(v *volume) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	generation := storage.VolumeGeneration(v.PersistentVolume)
	if p.places[v.owner()].Own[v.id()] > 0 {
		delete(v.Annotations, storage.AnnotationVolumeNew) // its Pod may have ended before anybody heard that it ran
	}
	best, most := "", generation
	var asides []storage.VolumeAside
	for _, name := range slices.Sorted(maps.Keys(p.places)) {
		has := p.places[name]
		if g := has.Own[v.id()]; g > most && p.mayBeNewer(v, name) || g == most && (p.nodes[v.owner()] == nil || v.state.Missing() && name != v.owner()) && p.nodes[name] != nil {
			best, most = name, g
		}
		for _, a := range has.Asides {
			if a.ID == v.id() && !p.goesOnWith(v, a) {
				a.Node = name
				asides = append(asides, a)
			}
		}
	}
	if best == "" {
		if p.heardAll() {
			v.state.Asides = asides
		}
		return nil
	}
	text := "the data is on " + best + " now, which has it on its disk: " + v.owner() + " is not in the cluster or has lost it"
	if most > generation {
		text = "the cluster's log was older than the data on " + best + ": it goes on from there"
	}
	p.event(v, corev1.EventTypeWarning, "DataFound", text)
	if best != v.owner() {
		storage.SetVolumeNode(v.PersistentVolume, best)
		v.Copies = without(v.Copies, best)
	}
	v.Move, v.state.MissingSince = nil, time.Time{}
	storage.SetVolumeGeneration(v.PersistentVolume, most)
	return nil
}

// goesOnWith tells whether the owner of a volume is there and has all that an earlier one has left: there is
// nothing to tell then. Once the owner is lost, it may be all that there is. The mutex is locked.
func (p *pass) goesOnWith(v *volume, a storage.VolumeAside) bool {
	at := p.nodes[v.owner()]
	return at != nil && at.ready && slices.ContainsFunc(p.places[v.owner()].Origins, func(o Origin) bool { return o.has(a) })
}

func without(copies []storage.VolumeCopy, node string) []storage.VolumeCopy {
	return slices.DeleteFunc(copies, func(c storage.VolumeCopy) bool { return c.Node == node })
}

// heardAll tells whether every node has said what it has, or had the time for it. The mutex is
// locked.
func (p *pass) heardAll() bool {
	if time.Since(p.began) > allHeard {
		return true
	}
	for name, n := range p.nodes {
		if _, heard := p.places[name]; n.ready && !heard {
			return false
		}
	}
	return true
}

// recoverVolumes makes the PersistentVolumes again that claims name, and whose data is on some node: the
// log was restored from a snapshot, or the node had been given up and is back.
func (p *pass) recoverVolumes() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	found := map[string]string{} // the node with the highest generation, by ID
	for _, name := range slices.Sorted(maps.Keys(p.places)) {
		for id, g := range p.places[name].Own {
			if _, there := p.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: id}); !there && g > p.places[found[id]].Own[id] {
				found[id] = name
			}
		}
	}
	if len(found) == 0 {
		return nil
	}
	if !p.heardAll() {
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
		delete(found, id) // another claim that names it does not get it
		v := storage.ProvisionedVolume{Claim: claim, Node: node, UID: p.UID(), Now: controller.Stamp(p.now)}.Object()
		v.Name, v.Spec.CSI.VolumeHandle = id, id
		delete(v.Annotations, storage.AnnotationVolumeNew)
		storage.SetVolumeGeneration(v, p.places[node].Own[id])
		storage.BindClaim(claim, v)
		for _, one := range []struct {
			obj     object.Object
			version uint64
		}{{v, 0}, {claim, row.Version}} {
			op, err := object.Put(one.obj, one.version)
			if err != nil {
				return err
			}
			p.ops = append(p.ops, op)
		}
		p.events = append(p.events, controller.NewEvent(controller.AboutObject(claim), corev1.EventTypeNormal, "DataFound", "its data was found on "+node))
	}
	return nil
}

// once tells what keeps a volume from going on, and does not repeat it.
func (p *pass) once(v *volume, reason, text string) {
	if p.told[v.id()] != text {
		p.told[v.id()] = text
		p.event(v, corev1.EventTypeWarning, reason, text)
	}
}

// freeFor is how long no Pod of a lost owner has been in the log.
func (p *pass) freeFor(v *volume) time.Duration {
	since, known := p.free[v.id()]
	if !known {
		since = time.Now()
		p.free[v.id()] = since
	}
	return time.Since(since)
}

func (p *pass) forget(v *volume) {
	delete(p.free, v.id())
	delete(p.told, v.id())
}
