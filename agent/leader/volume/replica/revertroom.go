package replica

import (
	"slices"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// A revertPart is one volume of a revert that has not started.
type revertPart struct {
	volume *volume
	target string // snapshot ID
	node   string // the primary during the revert
}

func (p *pass) snapshotsOn(v *volume, node string) mirrorstate.Snapshots {
	report, _ := p.reports.member(v, v.state.Mirror.On(node))
	return report.Snapshots
}

// snapshotsFrom returns a snapshot and the newer ones of the copy on a node, or nil if it lacks that one.
func (p *pass) snapshotsFrom(v *volume, node, id string) []mirrorstate.Snapshot {
	list := p.snapshotsOn(v, node).List
	i := slices.IndexFunc(list, func(snapshot mirrorstate.Snapshot) bool { return snapshot.ID == id })
	if i < 0 {
		return nil
	}
	return list[i:]
}

// checkRevertParts checks that the nodes can carry out a revert. It returns the names of the snapshots
// that the revert deletes.
func (p *pass) checkRevertParts(parts []revertPart, discard bool) (discarded []string, err error) {
	if discard {
		discarded = p.planDiscard(parts)
	}

	need, short := p.findShortage(parts, discard)
	if !short {
		return discarded, nil
	}

	hint := "free up that much on the node"
	if _, shortAnyway := p.findShortage(parts, true); !shortAnyway {
		hint += ", or add --discard-newer-data to delete the newer data permanently"
	}

	const mib = 1 << 20 // rounded up, so that freeing the stated amount is enough
	missing := bytesize.BinaryWithUnit((need.missing + mib - 1) / mib * mib)
	return nil, refuse(hint, "node %s needs %s more free disk space to revert %s", need.node, missing, need.volumes.names())
}

// A roomNeed is the disk space that a revert takes on one node.
type roomNeed struct {
	node    string
	volumes group
	bytes   int64
	missing int64
}

// findShortage returns the first node that has a copy in sync, but no room to revert it.
func (p *pass) findShortage(parts []revertPart, discard bool) (need roomNeed, found bool) {
	for _, node := range p.nodeNames() {
		need := roomNeed{node: node}
		for _, part := range parts {
			if p.isReady(node) && part.volume.state.Mirror.On(node).InSync {
				p.addNeed(&need, part, discard)
			}
		}

		need.missing = p.missingRoom(need)
		if need.missing > 0 {
			return need, true
		}
	}
	return roomNeed{}, false
}

// addNeed adds the space for one volume. A mirror that lacks the target needs as much as the primary.
func (p *pass) addNeed(need *roomNeed, part revertPart, discard bool) {
	list := p.snapshotsFrom(part.volume, need.node, part.target)
	if list == nil {
		list = p.snapshotsFrom(part.volume, part.node, part.target)
	}
	if list == nil {
		return // the primary has just dropped it, which cancels the revert
	}

	need.volumes.volumes = append(need.volumes.volumes, part.volume)
	if discard {
		need.bytes += list[0].RoomToDiscard
	} else {
		need.bytes += list[0].RoomToRevert
	}
}

// missingRoom returns how many bytes a node must free. The result may be negative.
func (p *pass) missingRoom(need roomNeed) int64 {
	p.term.Cache.Lock()
	disk, _ := p.term.Cache.View.Disks.Measured(need.node)
	p.term.Cache.Unlock()

	if disk.Size == 0 {
		return need.bytes - p.nodes[need.node].freeForData()
	}
	return headroom.MissingForRevert(need.bytes, disk.Free, disk.Size)
}
