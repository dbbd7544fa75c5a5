package backend

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The states of a mirrored volume's copy.
const (
	CopyPrimary   = "primary"
	CopyInSync    = "in sync"
	CopyResyncing = "resyncing"
	CopyOutOfDate = "out of date"
	CopyRestored  = "restored"
	CopyFailed    = "failed"
)

// NodeRemoved is the status of a node that is no longer in the cluster.
const NodeRemoved = "removed"

// MirrorReports returns a node's latest report on its copy of a mirrored volume.
type MirrorReports func(node, volume string) (storage.MirrorCopy, bool)

// A Mirror describes the copies of a mirrored volume.
type Mirror struct {
	*skeinv1.VolumeMirrorInfo
	// Current is the number of copies that have all flushed writes and are on ready nodes.
	Current int
	// SmallCluster is set if the volume gets no further mirror because the cluster has too few nodes.
	// That is not a shortage, so Desired does not count the missing mirrors.
	SmallCluster bool
	// Stale lists the mirrors on ready nodes that lack writes but have an intact file system.
	Stale []*skeinv1.MirrorCopyInfo
	// Flushes and FlushTime are the primary's totals since it started.
	Flushes   uint64
	FlushTime time.Duration
	// Serving is set if the primary serves I/O.
	Serving  bool
	Slowdown storage.MirrorSlowdown
	// Differences has what scrubs have found, by the mirror's node. Its file names are only for
	// callers that may read the volume.
	Differences map[string]mirrorstate.Differences
	// Overwritten is the size of those differences that the primary's data has replaced.
	Overwritten map[string]int64
	// Results has what each copy's checksums have revealed, by node. Its file names are restricted too.
	Results map[string]storage.CheckResults
}

// PrimaryResults returns the Results of the primary.
func (m *Mirror) PrimaryResults() storage.CheckResults {
	if len(m.GetCopies()) == 0 {
		return storage.CheckResults{}
	}
	return m.Results[m.GetCopies()[0].GetNode()]
}

// MirrorOf describes a volume, or returns nil if it is not mirrored.
func (s *Server) MirrorOf(v *corev1.PersistentVolume) *Mirror {
	return DescribeMirror(s.Cfg.Consensus.Store(), v, s.Cfg.MirrorReports)
}

// DescribeMirror describes a volume, or returns nil if it is not mirrored. If reports is nil, the
// result lacks the progress of resyncs and the nodes' errors.
func DescribeMirror(store *state.Store, v *corev1.PersistentVolume, reports MirrorReports) *Mirror {
	if !storage.OwnershipOf(v).Mirrored || !storage.IsManaged(v) {
		return nil
	}
	out := &Mirror{
		VolumeMirrorInfo: &skeinv1.VolumeMirrorInfo{},
		Differences:      map[string]mirrorstate.Differences{},
		Overwritten:      map[string]int64{},
		Results:          map[string]storage.CheckResults{},
	}
	out.Thin = storage.OwnershipOf(v).Thin
	if size := storage.OwnershipOf(v).DeviceSize; size > v.Spec.Capacity.Storage().Value() {
		out.DeviceBytes = size
	}

	recorded, err := object.SharedVolumeState(store, v)
	if err != nil || recorded.Mirror == nil {
		return out // the leader has not chosen the nodes yet
	}
	record := recorded.Mirror
	reportOn := func(m mirrorstate.Member) (report storage.MirrorCopy, known bool) {
		if reports == nil {
			return report, false
		}

		report, known = reports(m.Node, v.Spec.CSI.VolumeHandle)
		if report.Image != m.Image {
			return storage.MirrorCopy{}, false
		}
		return report, known
	}
	primary, _ := reportOn(record.Member(record.Primary))
	if UnreadyStatus(store, record.PrimaryNode()) != "" {
		primary = storage.MirrorCopy{} // its last report is out of date
	}

	out.Serving = primary.Epoch != 0
	out.Slowdown = primary.Slowdown
	out.Flushes = primary.Flushes
	out.FlushTime = primary.FlushTime
	if out.Flushes > 0 {
		out.FlushLatencyUs = out.FlushTime.Microseconds() / int64(out.Flushes)
	}
	for _, m := range record.Members {
		c := &skeinv1.MirrorCopyInfo{Node: m.Node, NodeStatus: UnreadyStatus(store, m.Node)}
		report, known := reportOn(m)
		if c.NodeStatus != "" {
			report = storage.MirrorCopy{}
			known = false
		}
		var link mirrorstate.Mirror
		if i := slices.IndexFunc(primary.Mirrors, func(x mirrorstate.Mirror) bool { return x.Node == m.Node }); i >= 0 {
			link = primary.Mirrors[i]
		}
		c.Problem = report.Problem
		c.ResyncPaused = report.ResyncPaused && !report.Full // a resync without a snapshot would stop too
		c.Full = report.Full
		c.RepairedBytes = link.Repaired + report.Results.RepairedBytes
		c.DamagedBytes = report.Results.DamagedBytes
		if !report.Results.LastScrub.IsZero() {
			c.LastScrub = report.Results.LastScrub.Unix()
		}
		out.Results[m.Node] = report.Results
		out.Overwritten[m.Node] = link.Repaired
		out.Differences[m.Node] = link.Differences
		if since, stale := record.StaleSince[m.Node]; stale && !report.Restored {
			c.StaleSince = since.Unix()
		}
		switch {
		case report.Failed:
			c.State = CopyFailed
		case m.InSync && report.Blank && report.Record.Formatted:
			c.State = CopyFailed
			c.Problem = "the node no longer has the data"
		case report.Restored && link.Total == 0:
			c.State = CopyRestored
		case m.Image == record.Primary:
			c.State = CopyPrimary
		case m.InSync && !report.Restored:
			c.State = CopyInSync
		case c.NodeStatus != "", c.ResyncPaused, c.Full:
			c.State = CopyOutOfDate
		case link.Total > 0 && link.Problem == "":
			c.State = CopyResyncing
			c.ResyncPercent = int32(min(99, 100*(link.Total-link.Remaining)/link.Total))
		default:
			c.State = CopyOutOfDate
			c.Problem = cmp.Or(c.Problem, link.Problem)
		}
		if m.InSync && c.State != CopyFailed && !report.Restored && c.NodeStatus == "" {
			out.Current++
		}
		lacksWrites := !m.InSync || report.Restored && m.Image != record.Primary
		if lacksWrites && known && !report.Blank && hasFileSystem(report) && !report.Failed {
			out.Stale = append(out.Stale, c)
		}
		if m.Image == record.Primary {
			out.Copies = slices.Insert(out.Copies, 0, c)
		} else {
			out.Copies = append(out.Copies, c)
		}
	}
	out.Desired = int32(desiredCopies(store, v, len(record.Members)))
	if int(out.Desired) > len(record.Members) && len(store.List(object.KindNode, "", "")) < storage.MinMirrorNodes {
		out.SmallCluster = true
		out.Desired = int32(len(record.Members))
	}
	if out.Current < int(out.Desired) {
		out.Problem = out.shortage(store, record.Size)
	}
	out.describeSnapshots(v, record, primary)
	out.explainRestoredPrimary(v)
	return out
}

// desiredCopies returns the number of copies that a volume's claim requests. The data of a deleted
// claim keeps the members that it has.
func desiredCopies(store *state.Store, v *corev1.PersistentVolume, members int) int {
	if v.Spec.ClaimRef == nil {
		return members
	}
	row, exists := store.Get(ClaimOf(v))
	if !exists {
		return members
	}
	claim, err := object.Shared[corev1.PersistentVolumeClaim](row)
	if err != nil || claim.Spec.VolumeName != v.Name {
		return members
	}
	return 1 + storage.DesiredReplicas(claim)
}

// shortage explains why the volume has fewer current copies than desired.
func (m *Mirror) shortage(store *state.Store, size int64) string {
	// A resync comes first, because it ends the shortage whatever has happened to other copies.
	for _, c := range m.Copies {
		if c.State == CopyResyncing {
			return fmt.Sprintf("the copy on node %s is resyncing (%d%%)", c.Node, c.ResyncPercent)
		}
	}
	for _, c := range m.Copies {
		switch {
		case c.NodeStatus == NodeRemoved:
			return "node " + c.Node + " was removed"
		case c.NodeStatus != "":
			return "node " + c.Node + " is down"
		case c.State == CopyFailed:
			return "the copy on node " + c.Node + " has failed: " + c.Problem
		case c.State == CopyRestored:
			return "the disk of node " + c.Node + " was restored to an earlier state"
		case c.State == CopyOutOfDate && c.Full:
			return "the disk of node " + c.Node + " is full"
		case c.State == CopyOutOfDate && c.Problem != "":
			return "the copy on node " + c.Node + " is out of date: " + c.Problem
		case c.State == CopyOutOfDate:
			return "the copy on node " + c.Node + " is waiting for a resync"
		}
	}
	for _, row := range store.List(object.KindNode, "", "") {
		node, err := object.Shared[corev1.Node](row)
		member := slices.ContainsFunc(m.Copies, func(c *skeinv1.MirrorCopyInfo) bool { return c.Node == row.Key.Name })
		if err != nil || member || node.Spec.Unschedulable || core.NodeStatus(node) != "Ready" {
			continue
		}

		if m.Thin {
			return "no other node has room for a mirror of its data"
		}
		return "no other node has " + bytesize.BinaryWithUnit(size) + " free for a mirror"
	}
	return "all other nodes are down or cordoned"
}

// UnreadyStatus returns the status of a node, or "" if the node is ready.
func UnreadyStatus(store *state.Store, name string) string {
	row, ok := store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		return NodeRemoved
	}
	node, err := object.Shared[corev1.Node](row)
	if err != nil {
		return NodeRemoved
	}
	if s := core.NodeStatus(node); s != "Ready" {
		return s
	}
	return ""
}
