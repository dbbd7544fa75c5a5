package replica

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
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
	if p.Own[id] > 0 {
		return true
	}
	if p.Inventory == nil {
		return false
	}
	return slices.Contains(p.Inventory.Replicas, id) || slices.Contains(p.Inventory.Deleted, id)
}

// holdsQuarantined reports whether a node has quarantined data of a volume under the given name.
func (p Places) holdsQuarantined(id, name string) bool {
	return slices.ContainsFunc(p.Quarantined, func(data storage.QuarantinedData) bool {
		return data.ID == id && data.Name == name
	})
}

// An absence is data that a node should have according to the store, but has not reported.
type absence struct {
	volume     string
	generation int64
	replica    int64 // the time of the replica in Unix milliseconds; 0 for the owner's data
}

// absences returns the data that a node is missing, with all values false; see nodeReports.absent.
// It returns nil for a report without an inventory.
func (c *Controller) absences(node string, places Places) map[absence]bool {
	assignment, err := object.VolumeAssignmentOf(c.term.Store, node)
	if err != nil || places.Inventory == nil {
		return nil
	}

	absent := map[absence]bool{}
	for id, entry := range assignment.Volumes {
		if places.holds(id) || places.holdsQuarantined(id, entry.Quarantined) {
			continue
		}

		v, err := c.findVolume(id)
		if err != nil || v == nil {
			continue
		}
		if key, expected := v.expectedOn(node); expected {
			absent[key] = false
		}
	}
	return absent
}

// expectedOn returns the data of v that a node should have according to the store.
func (v *volume) expectedOn(node string) (key absence, expected bool) {
	key = absence{volume: v.id(), generation: v.ownership.Generation}
	if node == v.owner() {
		return key, v.claim != nil && !v.ownership.New
	}

	replica := v.completeReplicaOn(node)
	if replica == nil {
		return key, false
	}
	key.replica = replica.At.UnixMilli()
	return key, true
}

// checkInventory records data that is missing from two consecutive reports of a node. One report is
// not enough: the node may have listed its disk just before the data arrived.
func (p *pass) checkInventory(v *volume) error {
	if v.ownership.Mirrored {
		return nil
	}

	p.reports.mu.Lock()
	defer p.reports.mu.Unlock()

	p.checkReplicaData(v)
	p.checkOwnerData(v)
	return nil
}

// checkReplicaData marks the replicas that their nodes have lost. The caller holds p.reports.mu.
func (p *pass) checkReplicaData(v *volume) {
	for i := range v.replicas {
		node := v.replicas[i].Node
		key, expected := v.expectedOn(node)
		absentTwice := p.reports.absent[node][key]
		if !expected || !absentTwice {
			continue
		}

		problem := "node " + node + " has lost its replica"
		v.replicas[i] = storage.VolumeReplica{
			Node:    node,
			Lost:    true,
			Problem: problem,
			Since:   p.now.UTC().Truncate(time.Second),
		}
		p.event(v, corev1.EventTypeWarning, "CopyLost", problem+"; a new replica will be created")
	}
}

// checkOwnerData records whether the owner has lost the data. The caller holds p.reports.mu.
func (p *pass) checkOwnerData(v *volume) {
	owner := v.owner()
	key, expected := v.expectedOn(owner)
	absentTwice, absent := p.reports.absent[owner][key]

	switch {
	case expected && absentTwice && !v.state.Missing():
		v.state.MissingSince = p.now.UTC().Truncate(time.Second)
		p.event(v, corev1.EventTypeWarning, "DataMissing",
			"node "+owner+" no longer has the data: the node was reinstalled, or its disk was replaced")
	case !absent && p.reports.places[owner].holds(v.id()):
		v.state.MissingSince = time.Time{}
	}
}

// ownerLacks reports whether a volume was missing from its owner's last report.
func (p *pass) ownerLacks(v *volume) bool {
	p.reports.mu.Lock()
	defer p.reports.mu.Unlock()

	key, _ := v.expectedOn(v.owner())
	_, absent := p.reports.absent[v.owner()][key]
	return absent
}
