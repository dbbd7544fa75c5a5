package replica

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// replaceReplicaAfter is how long a node must be lost, or unable to update a replica, before
// another node gets a new replica. Reboots and repairs usually take less time, and waiting for them
// is cheaper than sending all data again.
const replaceReplicaAfter = 30 * time.Minute

// A node is a candidate for keeping replicas.
type node struct {
	name          string
	zone          string
	ready         bool
	unschedulable bool // gets no new replicas: cordoned, shutting down or short of disk
	full          bool // its disk is full
	// lost is how long this leader has seen the node as not ready, or 0 if it is ready.
	lost     time.Duration
	free     int64 // estimated free disk space in bytes
	replicas int   // replicas assigned to it in this pass
}

func (p *pass) readNodes() {
	p.nodes = map[string]*node{}
	p.Cache.Lock()
	defer p.Cache.Unlock()
	for name, n := range p.Cache.Nodes {
		out := &node{
			name: name, zone: n.Place.Zone, ready: n.Place.Ready, free: n.Place.Disk, full: n.Place.Full,
			unschedulable: n.Place.Cordoned || n.Place.Leaving || n.Place.Unfit || n.Place.Slow,
		}
		if !out.ready {
			out.lost = max(time.Since(n.Since), time.Nanosecond)
		}
		p.nodes[name] = out
	}
	if p.cfg.DiskUsed == nil {
		return
	}
	for name, n := range p.nodes {
		if used, known := p.cfg.DiskUsed(name); known {
			n.free = int64(float64(n.free) * max(0, 1-used))
		}
	}
}

// assign updates the VolumeAssignment of each node. As long as any volume exists, every node gets
// an assignment, even an empty one, because a node removes unlisted replicas only if it has an
// assignment.
func (p *pass) assign() error {
	assigned := map[string]map[string]storage.NodeVolume{}
	set := func(node, id string, v storage.NodeVolume) {
		if assigned[node] == nil {
			assigned[node] = map[string]storage.NodeVolume{}
		}
		assigned[node][id] = v
	}
	for _, v := range p.volumes {
		if v.own.Mirrored {
			continue
		}
		ownerEntry := storage.NodeVolume{
			Claim: v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name, Generation: v.own.Generation,
			Size: v.Spec.Capacity.Storage().Value(),
		}
		replicaEntry := ownerEntry
		replicaEntry.Owner = v.owner()
		ownerEntry.Interval = v.group.syncInterval()
		for _, c := range v.Copies {
			set(c.Node, v.id(), replicaEntry)
			if v.shouldSend(c) {
				ownerEntry.Replicas = append(ownerEntry.Replicas, c.Node)
			}
			if c.Lost {
				ownerEntry.Lost = append(ownerEntry.Lost, c.Node)
			}
		}
		if len(v.state.Group) > 0 {
			ownerEntry.Group = v.state.Group[0]
			ownerEntry.New = v.own.New
		}
		if v.Move != nil && v.Move.To != "" && !v.Move.Converts() {
			ownerEntry.Move = v.Move
		}
		p.keepQuarantined(v, assigned, replicaEntry, set)
		ownerEntry.Quarantined = v.own.Quarantined
		set(v.owner(), v.id(), ownerEntry)
	}
	err := p.forEachDeleted(func(v *corev1.PersistentVolume, s *storage.VolumeState) {
		for _, c := range s.Replicas {
			set(c.Node, v.Spec.CSI.VolumeHandle, storage.NodeVolume{Generation: storage.OwnershipOf(v).Generation, Remove: true})
		}
	})
	if err != nil {
		return err
	}
	mirrors, err := p.assignMirrors()
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(p.nodes)) {
		if len(p.volumes) == 0 && !p.mayHaveAssignment(name) {
			continue
		}
		ops, err := object.UpdateVolumeAssignment(p.Store, p.Format(), name, func(a *storage.VolumeAssignment) {
			a.Mirrors = mirrors[name]
			if len(p.volumes) > 0 || a.Volumes != nil {
				a.Volumes = map[string]storage.NodeVolume{}
				maps.Copy(a.Volumes, assigned[name])
			}
		})
		if err != nil {
			return err
		}
		p.ops = append(p.ops, ops...)
	}
	return nil
}

// mayHaveAssignment reports whether a node may have a VolumeAssignment. It avoids decoding every
// Node in a cluster that never had volumes.
func (p *pass) mayHaveAssignment(node string) bool {
	if _, ok := p.Store.Get(state.Key{Kind: object.KindVolumeAssignment, Name: node}); ok {
		return true
	}
	row, ok := p.Store.Get(state.Key{Kind: object.KindNode, Name: node})
	return ok && object.MayHave(row, object.HintNodeVolumes)
}

// keepQuarantined tells a volume's earlier owners to keep their quarantined data if the current
// owner has been down for a long time.
func (p *pass) keepQuarantined(v *volume, assigned map[string]map[string]storage.NodeVolume, replicaEntry storage.NodeVolume, set func(node, id string, v storage.NodeVolume)) {
	if !p.stranded(v) {
		return
	}
	for _, a := range v.state.Quarantined {
		if a.Node == v.owner() {
			continue
		}
		if existing, ok := assigned[a.Node][v.id()]; ok {
			replicaEntry = existing
		}
		replicaEntry.KeepQuarantined = true
		set(a.Node, v.id(), replicaEntry)
	}
}
