package reverts

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// A revertPart is one volume of a revert that has not started.
type revertPart struct {
	volume *model.Volume
	target string // snapshot ID
	node   string // the primary during the revert
}

func (rv *Reverter) snapshotsOn(v *model.Volume, node string) mirrorstate.Snapshots {
	report, _ := rv.View.Reports.Member(v, v.State.Mirror.On(node))
	return report.Snapshots
}

// snapshotsFrom returns a snapshot and the newer ones of the copy on a node, or nil if it lacks that one.
func (rv *Reverter) snapshotsFrom(v *model.Volume, node, id string) []mirrorstate.Snapshot {
	list := rv.snapshotsOn(v, node).List
	i := slices.IndexFunc(list, func(snapshot mirrorstate.Snapshot) bool { return snapshot.ID == id })
	if i < 0 {
		return nil
	}
	return list[i:]
}

// checkRevertParts checks that the nodes can carry out a revert. It returns the names of the snapshots
// that the revert deletes.
func (rv *Reverter) checkRevertParts(parts []revertPart, discard bool) (discarded []string, err error) {
	if discard {
		discarded = rv.planDiscard(parts)
	}

	need, short := rv.findShortage(parts, discard)
	if !short {
		return discarded, nil
	}

	hint := "free up that much on the node"
	if _, shortAnyway := rv.findShortage(parts, true); !shortAnyway {
		hint += ", or add --discard-newer-data to delete the newer data permanently"
	}

	const mib = 1 << 20 // rounded up, so that freeing the stated amount is enough
	missing := bytesize.BinaryWithUnit((need.missing + mib - 1) / mib * mib)
	return nil, refuse.Errorf(hint, "node %s needs %s more free disk space to revert %s", need.node, missing, need.volumes.Names())
}

// A roomNeed is the disk space that a revert takes on one node.
type roomNeed struct {
	node    string
	volumes model.Group
	bytes   int64
	missing int64
}

// findShortage returns the first node that has a copy in sync, but no room to revert it.
func (rv *Reverter) findShortage(parts []revertPart, discard bool) (need roomNeed, found bool) {
	for _, node := range rv.View.NodeNames() {
		need := roomNeed{node: node}
		for _, part := range parts {
			if rv.View.IsReady(node) && part.volume.State.Mirror.On(node).InSync {
				rv.addNeed(&need, part, discard)
			}
		}

		need.missing = rv.missingRoom(need)
		if need.missing > 0 {
			return need, true
		}
	}
	return roomNeed{}, false
}

// addNeed adds the space for one volume. A mirror that lacks the target needs as much as the primary.
func (rv *Reverter) addNeed(need *roomNeed, part revertPart, discard bool) {
	list := rv.snapshotsFrom(part.volume, need.node, part.target)
	if list == nil {
		list = rv.snapshotsFrom(part.volume, part.node, part.target)
	}
	if list == nil {
		return // the primary has just dropped it, which cancels the revert
	}

	need.volumes.Volumes = append(need.volumes.Volumes, part.volume)
	if discard {
		need.bytes += list[0].RoomToDiscard
	} else {
		need.bytes += list[0].RoomToRevert
	}
}

// missingRoom returns how many bytes a node must free. The result may be negative.
func (rv *Reverter) missingRoom(need roomNeed) int64 {
	rv.View.Cache.Lock()
	disk, _ := rv.View.Cache.View.Disks.Measured(need.node)
	rv.View.Cache.Unlock()

	if disk.Size == 0 {
		return need.bytes - rv.View.Nodes[need.node].FreeForData()
	}
	return headroom.MissingForRevert(need.bytes, disk.Free, disk.Size)
}
