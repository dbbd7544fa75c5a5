package cache

import (
	"maps"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling/ledger"
)

// Balance returns the disk space that a node has left. The caller holds the cache's lock.
func (c *Cache) Balance(node string) ledger.Balance {
	var allocatable int64
	if n := c.Nodes[node]; n != nil {
		allocatable = n.Place.Disk
	}
	return c.View.Disks.Balance(node, allocatable)
}

// MeasureDisk records the state of a node's disk in the ledger.
func (c *Cache) MeasureDisk(node string, m ledger.Measurement) {
	c.Lock()
	defer c.Unlock()

	if c.Nodes[node] == nil {
		return
	}
	c.View.Disks.Measure(node, m)

	// The shares of a thin volume follow its data.
	for id := range m.Images {
		if pv := c.inventory.Volumes[id]; pv != nil && storage.OwnershipOf(pv).Thin {
			c.syncShares(id)
		}
	}
}

// DiskUsage returns a node's latest report on its disk.
func (c *Cache) DiskUsage(node string) (usage storage.DiskUsage, reported bool) {
	c.Lock()
	defer c.Unlock()

	measured, polled := c.View.Disks.Measured(node)
	if measured.Source != ledger.Report {
		return storage.DiskUsage{}, false
	}

	volumes := maps.Clone(measured.Images)
	if volumes == nil {
		volumes = map[string]int64{}
	}
	for id, bytes := range polled.Volumes {
		// The last poll may be from before a move or a failover.
		pv := c.inventory.Volumes[id]
		if pv != nil && storage.VolumeNode(pv) == node && !storage.OwnershipOf(pv).Mirrored {
			volumes[id] += bytes
		}
	}
	return storage.DiskUsage{Size: measured.Size, Free: measured.Free, Volumes: volumes, Freezes: maps.Clone(polled.Freezes)}, true
}

// ThinSpace returns the disk space that a complete thin copy of a volume needs, which may exceed the
// volume's size. The volume may still be a directory. The caller holds the cache's lock.
func (c *Cache) ThinSpace(pv *corev1.PersistentVolume, s *storage.VolumeState) int64 {
	id := pv.Spec.CSI.VolumeHandle
	if !storage.OwnershipOf(pv).Mirrored {
		files := c.View.Disks.Used(storage.VolumeNode(pv), id)
		if files == 0 { // the node has not been polled yet
			files = largestReplica(s.Replicas)
		}
		return files + storage.ThinOverhead
	}

	space := int64(storage.ThinOverhead)
	if s.Mirror == nil {
		return space
	}
	if node := s.Mirror.PrimaryNode(); c.View.Disks.Allocated(node, id) == 0 { // its image may still be staged
		space = max(space, c.View.Disks.Used(node, id))
	}
	for _, member := range s.Mirror.Members {
		if member.InSync {
			space = max(space, c.View.Disks.Allocated(member.Node, id))
		}
	}
	return space
}

// SpaceOf returns the disk space that a claim would need on a node that does not have it yet: its
// reservation or its data, whichever is larger. The caller holds the cache's lock.
func (c *Cache) SpaceOf(claim *Claim) int64 {
	if unbound := c.inventory.unbound[claim.Key]; unbound != nil {
		return c.newVolumeView(unbound).Size
	}

	v := c.Volumes[claim.Volume]
	pv := c.inventory.Volumes[claim.Volume]
	switch {
	case v == nil || !storage.IsManaged(pv):
		return claim.Size
	case !storage.OwnershipOf(pv).Mirrored:
		return max(claim.Size, c.View.Disks.Used(v.Node, pv.Spec.CSI.VolumeHandle))
	case storage.OwnershipOf(pv).Thin:
		return c.ThinSpace(pv, v.state)
	}
	return storage.MirrorSize(pv)
}

// syncShares updates the ledger with the space that a volume needs.
func (c *Cache) syncShares(name string) {
	v := c.Volumes[name]
	if pv := c.inventory.Volumes[name]; v != nil && storage.IsManaged(pv) {
		c.View.Disks.Put(pv.Spec.CSI.VolumeHandle, c.sharesOf(v, pv)...)
	}
}

func (c *Cache) sharesOf(v *Volume, pv *corev1.PersistentVolume) []ledger.Share {
	if v.Node == "" || v.Gone {
		return nil
	}

	claim := c.Claims[v.Claim]
	_, released := storage.KeptUntil(pv)
	bound := claim != nil && claim.Volume == v.Name && !released
	move := v.state.Move
	converting := move.Converts() && move.Convert == storage.ToMirrored

	switch {
	case !storage.OwnershipOf(pv).Mirrored && !converting:
		shares := replicaShares(v.state.Replicas)
		if bound {
			shares = append(shares, ledger.Share{Node: v.Node, Kind: ledger.Directory, Bytes: claim.Size})
		}
		return shares
	case v.state.Mirror != nil && v.state.Mirror.Thin:
		return c.thinShares(v, pv)
	case v.state.Mirror != nil:
		return c.imageShares(v, pv.Spec.CSI.VolumeHandle)
	case !bound, converting && move.Problem != "":
		return nil // no record is about to be created
	}

	size := storage.MirrorSize(pv)
	if storage.OwnershipOf(pv).Thin {
		size = min(size, c.ThinSpace(pv, v.state))
	}
	shares := []ledger.Share{{Node: v.Node, Kind: ledger.Primary, Bytes: size}}
	if claim.replicated {
		shares = append(shares, ledger.Share{Node: v.Node, Kind: ledger.UnplacedMirror, Bytes: size})
	}
	return shares
}

// replicaShares returns the shares of a directory's replicas that are being sent for the first
// time. Another replica shows how large they will be.
func replicaShares(replicas []storage.VolumeReplica) []ledger.Share {
	size := largestReplica(replicas)

	var shares []ledger.Share
	for _, replica := range replicas {
		if size > 0 && replica.At.IsZero() && replica.Problem == "" {
			shares = append(shares, ledger.Share{Node: replica.Node, Kind: ledger.Replica, Bytes: size})
		}
	}
	return shares
}

// largestReplica returns the bytes in the largest of a directory's replicas.
func largestReplica(replicas []storage.VolumeReplica) int64 {
	var size int64
	for _, replica := range replicas {
		size = max(size, replica.Bytes)
	}
	return size
}

// thinShares returns the shares of a thin volume that has a mirror record. A copy that has all the
// data needs none, because its node's measurement includes that.
func (c *Cache) thinShares(v *Volume, pv *corev1.PersistentVolume) []ledger.Share {
	mirror := v.state.Mirror
	space := min(mirror.Size, c.ThinSpace(pv, v.state))
	filled := mirror.Formatted && storage.OwnershipOf(pv).Mirrored

	var shares []ledger.Share
	for _, member := range mirror.Members {
		if filled && member.InSync {
			continue
		}

		share := ledger.Share{Node: member.Node, Kind: ledger.Mirror, Bytes: space}
		if member.Image == mirror.Primary {
			share.Kind = ledger.Primary
		}
		shares = append(shares, share)
	}

	if move := v.state.Move; move != nil && move.To != "" && mirror.On(move.To).Image == "" {
		shares = append(shares, ledger.Share{Node: move.To, Kind: ledger.Mirror, Bytes: space})
	}
	return shares
}

// imageShares returns the shares of a reserved volume that has a mirror record.
func (c *Cache) imageShares(v *Volume, id string) []ledger.Share {
	mirror := v.state.Mirror
	reserved := mirror.Size
	if mirror.Unreserved {
		reserved = c.View.Disks.Allocated(v.Node, id) // what a resync can send
	}

	var shares []ledger.Share
	for _, member := range mirror.Members {
		if mirror.Unreserved && member.InSync {
			continue // it has all its data
		}

		share := ledger.Share{Node: member.Node, Kind: ledger.Mirror, Bytes: reserved}
		if member.Image == mirror.Primary {
			share.Kind = ledger.Primary
		}
		_, wasInSync := mirror.StaleSince[member.Node]
		share.Settled = mirror.Formatted && (member.InSync || wasInSync)
		shares = append(shares, share)
	}

	if move := v.state.Move; move != nil && move.To != "" && mirror.On(move.To).Image == "" {
		shares = append(shares, ledger.Share{Node: move.To, Kind: ledger.Mirror, Bytes: reserved})
	}
	return shares
}

// awaitsReservation returns why Pods must wait for the space of an undeleted volume, or "".
func (v *Volume) awaitsReservation() string {
	switch mirror := v.state.Mirror; {
	case mirror == nil || !mirror.Unreserved:
		return ""
	case mirror.NoRoom != "":
		return "cannot be used yet: " + mirror.NoRoom
	}
	return "is reserving its disk space again"
}
