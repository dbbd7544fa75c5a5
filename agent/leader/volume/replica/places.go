package replica

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/storage"
)

// The Raft log may be older than the data on the nodes' disks. This happens after the log was
// restored or recovered, or when a host rejoins under another name. A volume's directory therefore
// records the volume's ID and its owner's generation, and the directory with the highest generation
// is authoritative.
//
// If the log has never been rolled back, no node can have a higher generation than the log has
// issued. A node that reports one is trying to take over another node's volume.

// Places describes the volume data on a node's disk.
type Places struct {
	Own         map[string]int64 // generations of the volumes that the node owns, by ID
	Quarantined []storage.QuarantinedData
	// Origins lists the replicas that were promoted to become the node's own volumes.
	Origins []Origin
	// Inventory is nil if the node has not reported one.
	Inventory *Inventory
}

// equalExceptInventory compares two reports. A change to the inventory matters only if it changes
// the node's absences, which are compared separately.
func (p Places) equalExceptInventory(other Places) bool {
	return maps.Equal(p.Own, other.Own) &&
		slices.Equal(p.Quarantined, other.Quarantined) &&
		slices.Equal(p.Origins, other.Origins)
}

// An Origin describes a replica that was promoted when its node became the volume's owner.
type Origin struct {
	ID         string // volume ID
	Generation int64  // generation of the owner that sent the replica
	At         time.Time
}

// covers reports whether the replica contained all of the quarantined data.
func (o Origin) covers(data storage.QuarantinedData) bool {
	if o.ID != data.ID || o.Generation != data.Generation || data.Written.IsZero() {
		return false
	}

	// Both timestamps come from the earlier owner's clock, and the time of the last write is known
	// only to the second.
	latestWrite := data.Written.Add(time.Second)
	return !o.At.Before(latestWrite)
}

// Placed records which volumes a node has on its disk. It returns the current generation of each
// such volume that another node now owns, or that is now mirrored.
func (c *Controller) Placed(node string, places Places) map[string]int64 {
	absent := c.absences(node, places)

	c.reports.mu.Lock()
	oldPlaces, reportedBefore := c.reports.places[node]
	oldAbsent := c.reports.absent[node]
	for key := range absent {
		_, absentBefore := oldAbsent[key]
		absent[key] = absentBefore
	}
	c.reports.places[node] = places
	c.reports.absent[node] = absent
	c.reports.mu.Unlock()

	changed := !reportedBefore || !oldPlaces.equalExceptInventory(places)
	if changed || !maps.Equal(absent, oldAbsent) {
		c.queue.Add(controller.Everything)
	}

	superseded := map[string]int64{}
	for id, reportedGeneration := range places.Own {
		v, err := c.findVolume(id)
		if err != nil || v == nil {
			continue
		}
		if v.owner() == node && !v.ownership.Mirrored {
			continue
		}

		superseded[id] = v.ownership.Generation
		if changed && reportedGeneration > v.ownership.Generation && !c.mayBeNewer(v, node) {
			c.term.Log.Warn("ignoring a volume reported by a node that it was never assigned to",
				"node", node, "volume", id, "owner", v.owner())
		}
	}
	return superseded
}

// mayBeNewer reports whether a node can legitimately have a later generation of a volume than the
// Raft log.
func (c *Controller) mayBeNewer(v *volume, node string) bool {
	return node == v.owner() || c.recovered()
}

// place assigns a volume to the node that has its newest generation, and records which nodes have
// data from earlier owners.
func (p *pass) place(v *volume) error {
	p.reports.mu.Lock()
	defer p.reports.mu.Unlock()

	if p.reports.places[v.owner()].Own[v.id()] > 0 {
		v.ownership.New = false // the volume's Pod may have exited before it was reported as running
	}

	if node, generation := p.findBetterDirectory(v); node != "" {
		p.adoptDirectory(v, node, generation)
		return nil
	}

	if p.allPlacesReported() {
		v.state.Quarantined = p.quarantinedData(v)
	}
	return nil
}

// findBetterDirectory returns the node whose directory should replace the one that the store
// records, and that directory's generation. The node is empty if there is none. The caller holds
// p.reports.mu.
func (p *pass) findBetterDirectory(v *volume) (best string, bestGeneration int64) {
	if v.ownership.Mirrored {
		return "", 0
	}

	bestGeneration = v.ownership.Generation
	for _, name := range slices.Sorted(maps.Keys(p.reports.places)) {
		generation := p.reports.places[name].Own[v.id()]
		newer := generation > bestGeneration && p.ctrl.mayBeNewer(v, name)
		substitute := generation == bestGeneration && p.mayReplaceOwner(v, name)
		if newer || substitute {
			best = name
			bestGeneration = generation
		}
	}
	return best, bestGeneration
}

// mayReplaceOwner reports whether a node may become a volume's owner without having newer data.
func (p *pass) mayReplaceOwner(v *volume, node string) bool {
	if !p.inCluster(node) {
		return false
	}
	if !p.inCluster(v.owner()) {
		return true
	}
	return v.state.Missing() && node != v.owner()
}

// adoptDirectory makes the directory that a node has reported the volume's data.
func (p *pass) adoptDirectory(v *volume, node string, generation int64) {
	text := "now using the data found on " + node + " because " + v.owner() +
		" has left the cluster or lost the data"
	if generation > v.ownership.Generation {
		text = "now using the data on " + node +
			" because that data is newer than the cluster's record of the volume"
	}
	p.event(v, corev1.EventTypeWarning, "DataFound", text)

	if node != v.owner() {
		storage.SetVolumeNode(v.pv, node)
		v.removeReplica(node)
	}
	v.move = nil
	v.state.MissingSince = time.Time{}
	v.ownership.Generation = generation
}

// quarantinedData returns the data of a volume's earlier owners that the user may still need. The
// caller holds p.reports.mu.
func (p *pass) quarantinedData(v *volume) []storage.QuarantinedData {
	var quarantined []storage.QuarantinedData
	for _, name := range slices.Sorted(maps.Keys(p.reports.places)) {
		for _, data := range p.reports.places[name].Quarantined {
			if data.ID == v.id() && !p.ownerCovers(v, data) {
				data.Node = name
				quarantined = append(quarantined, data)
			}
		}
	}
	return quarantined
}

// ownerCovers reports whether a volume's owner is ready and has all of the quarantined data. Such
// data need not be reported to the user. If the owner is lost, the quarantined data may be the only
// copy. The caller holds p.reports.mu.
func (p *pass) ownerCovers(v *volume, data storage.QuarantinedData) bool {
	if !p.isReady(v.owner()) {
		return false
	}
	origins := p.reports.places[v.owner()].Origins
	return slices.ContainsFunc(origins, func(origin Origin) bool { return origin.covers(data) })
}
