package reports

import (
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
)

// An Inventory lists, by volume ID, the data on a node's disk that the other fields of Places do
// not cover.
type Inventory struct {
	Replicas []string // complete replicas only
	Deleted  []string // volumes of deleted claims
}

// Holds reports whether a node has a volume's data, as the owner, as a replica, or as the retained
// data of a deleted claim.
func (p Places) Holds(id string) bool {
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

// An absence identifies data that a node should have according to the store, but has not reported.
type absence struct {
	volume     string
	generation int64
	replica    int64 // the time of the replica in Unix milliseconds; 0 for the owner's data
}

// absences returns the data that a node is missing, with all values false; see Table.absent.
// It returns nil for a report without an inventory.
func (r *Receiver) absences(node string, places Places) map[absence]bool {
	assignment, err := object.VolumeAssignmentOf(r.Volumes.Store, node)
	if err != nil || places.Inventory == nil {
		return nil
	}

	absent := map[absence]bool{}
	for id, entry := range assignment.Volumes {
		if places.Holds(id) || places.holdsQuarantined(id, entry.Quarantined) {
			continue
		}

		v, err := r.Volumes.FindVolume(id)
		if err != nil || v == nil {
			continue
		}
		if key, expected := expectedOn(v, node); expected {
			absent[key] = false
		}
	}
	return absent
}

// expectedOn returns the data of v that a node should have according to the store.
func expectedOn(v *model.Volume, node string) (key absence, expected bool) {
	key = absence{volume: v.ID(), generation: v.Ownership.Generation}
	if node == v.Owner() {
		return key, v.Claim != nil && !v.Ownership.New
	}

	replica := v.CompleteReplicaOn(node)
	if replica == nil {
		return key, false
	}
	key.replica = replica.At.UnixMilli()
	return key, true
}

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

// Covers reports whether the replica contained all of the quarantined data.
func (o Origin) Covers(data storage.QuarantinedData) bool {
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
func (r *Receiver) Placed(node string, places Places) map[string]int64 {
	absent := r.absences(node, places)

	r.Table.mu.Lock()
	oldPlaces, reportedBefore := r.Table.places[node]
	oldAbsent := r.Table.absent[node]
	for key := range absent {
		_, absentBefore := oldAbsent[key]
		absent[key] = absentBefore
	}
	r.Table.places[node] = places
	r.Table.absent[node] = absent
	r.Table.mu.Unlock()

	changed := !reportedBefore || !oldPlaces.equalExceptInventory(places)
	if changed || !maps.Equal(absent, oldAbsent) {
		r.Changed()
	}

	superseded := map[string]int64{}
	for id, reportedGeneration := range places.Own {
		v, err := r.Volumes.FindVolume(id)
		if err != nil || v == nil {
			continue
		}
		if v.Owner() == node && !v.Ownership.Mirrored {
			continue
		}

		superseded[id] = v.Ownership.Generation
		if changed && reportedGeneration > v.Ownership.Generation && !r.Volumes.MayBeNewer(v, node) {
			r.Log.Warn("ignoring a volume reported by a node that it was never assigned to",
				"node", node, "volume", id, "owner", v.Owner())
		}
	}
	return superseded
}
