package targets

import (
	"fmt"
	"slices"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// LacksRoom reports whether the writes to a group's thin volumes would wait on a node.
func (s *Selector) LacksRoom(g *model.Group, n *model.Node) bool {
	return slices.ContainsFunc(g.Volumes, func(v *model.Volume) bool {
		mayGrow := v.Ownership.Mirrored && v.Thin() && v.Claim != nil
		return mayGrow && (!n.HasRoomForWrites() || s.View.IsFull(v, n.Name))
	})
}

// FitsSnapshots reports whether a node has room for the copies of a group that it lacks, including
// their snapshots. It is true if those have no snapshots.
func (s *Selector) FitsSnapshots(g *model.Group, n *model.Node) bool {
	var data, snapshots int64
	for _, v := range g.Volumes {
		if !v.Ownership.Mirrored || v.State.Mirror == nil || v.HasCopyOn(n.Name) {
			continue
		}

		var largest int64
		for _, member := range v.State.Mirror.Members {
			report, _ := s.View.Reports.Member(v, member)
			largest = max(largest, report.Snapshots.Bytes())
		}
		snapshots += largest
		data += max(0, v.Reservation()-v.Covered[n.Name])
	}
	// A node accepts a snapshot only if as much again stays free.
	return snapshots == 0 || data+2*snapshots+model.MinRoom <= n.FreeForReplicas()
}

// moveRoomRefusal returns why a node has no room for a group's mirrored volumes, or "". The node
// itself checks the room for a directory, before the Pods are stopped.
func (s *Selector) moveRoomRefusal(g *model.Group, node string) string {
	var (
		mirrored []*model.Volume
		size     int64
	)
	for _, v := range g.Volumes {
		if v.Ownership.Mirrored && !v.HasCopyOn(node) {
			mirrored = append(mirrored, v)
			size += v.Reservation()
		}
	}

	switch n := s.View.Nodes[node]; {
	case n == nil:
		return ""
	case len(mirrored) > 0 && n.MirrorObstacle != "":
		return n.MirrorObstacle
	case !n.FitsCopies(mirrored...):
		return fmt.Sprintf("node %s has no room for the %s that the mirrored data needs", node, bytesize.Binary(size))
	case len(mirrored) == 0 && s.LacksRoom(g, n):
		return "node " + node + " has no room for further writes to the mirrored data"
	}
	return ""
}
