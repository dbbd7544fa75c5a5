package replica

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A node's name does not prove that the node has a volume's data: the node may have been
// reinstalled, or its disk replaced. The leader therefore compares the store with what each node
// reports.

// An Inventory lists, by volume ID, the data on a node's disk that the other fields of Places do
// not cover.
type Inventory struct {
	Replicas []string // complete replicas only
	Deleted  []string // volumes of deleted claims
}

// holds reports whether a node has a volume's data, as the owner, as a replica, or as the retained
// data of a deleted claim.
func (p Places) holds(id string) bool {
	return p.Own[id] > 0 || p.Inventory != nil && (slices.Contains(p.Inventory.Replicas, id) || slices.Contains(p.Inventory.Deleted, id))
}

// An absence is data that a node should have according to the store, but has not reported.
type absence struct {
	volume     string
	generation int64
	replica    int64 // the time of the replica in Unix milliseconds; 0 for the owner's data
}

// absences returns the data that a node is missing. It returns nil for a build that reports no
// inventory.
func (c *Controller) absences(node string, places Places) map[absence]bool {
	assigned, err := object.VolumeAssignmentOf(c.Store, node)
	if err != nil || places.Inventory == nil {
		return nil
	}
	out := map[absence]bool{}
	for id, a := range assigned.Volumes {
		matches := func(q storage.QuarantinedData) bool { return q.ID == id && q.Name == a.Quarantined }
		if places.holds(id) || slices.ContainsFunc(places.Quarantined, matches) {
			continue
		}
		row, ok := c.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: id})
		if !ok {
			continue
		}
		if v, err := c.read(row); err == nil && v != nil {
			if key, expected := v.expectedOn(node); expected {
				out[key] = false
			}
		}
	}
	return out
}

// expectedOn returns the data of v that a node should have according to the store.
func (v *volume) expectedOn(node string) (key absence, expected bool) {
	key = absence{volume: v.id(), generation: v.own.Generation}
	if node == v.owner() {
		return key, v.Claim != nil && !v.own.New
	}
	c := storage.ReplicaOn(v.Copies, node)
	if c == nil || c.At.IsZero() {
		return key, false
	}
	key.replica = c.At.UnixMilli()
	return key, true
}

// checkInventory records data that is missing from two consecutive reports of a node. One report is
// not enough: the node may have listed its disk just before the data arrived.
func (p *pass) checkInventory(v *volume) error {
	if p.Format() < storage.FormatVolumeState || v.own.Mirrored {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range v.Copies {
		node := v.Copies[i].Node
		if key, expected := v.expectedOn(node); expected && p.absent[node][key] {
			problem := "node " + node + " has lost its replica"
			v.Copies[i] = storage.VolumeReplica{Node: node, Lost: true, Problem: problem, Since: p.now.UTC().Truncate(time.Second)}
			p.event(v, corev1.EventTypeWarning, "CopyLost", problem+"; a new replica will be created")
		}
	}
	key, expected := v.expectedOn(v.owner())
	confirmed, lacks := p.absent[v.owner()][key]
	switch {
	case expected && confirmed && !v.state.Missing():
		v.state.MissingSince = p.now.UTC().Truncate(time.Second)
		p.event(v, corev1.EventTypeWarning, "DataMissing", "node "+v.owner()+" no longer has the data: the node was reinstalled, or its disk was replaced")
	case !lacks && p.places[v.owner()].holds(v.id()):
		v.state.MissingSince = time.Time{}
	}
	return nil
}

// lacks reports whether a volume was missing from its owner's last report.
func (p *pass) lacks(v *volume) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	key, _ := v.expectedOn(v.owner())
	_, lacks := p.absent[v.owner()][key]
	return lacks
}
