// Package inventory compares the store with the data that the nodes report. It records data that is
// missing, and adopts data that is newer than the store.
//
// The Raft log may be older than the data on the nodes' disks. This happens after the log was
// restored or recovered, or when a host rejoins under another name. A volume's directory therefore
// records the volume's ID and its owner's generation, and the directory with the highest generation
// is authoritative.
//
// If the log has never been rolled back, no node can have a higher generation than the log has
// issued. A node that reports one is trying to take over another node's volume.
package inventory

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// A Checker corrects the store in one pass.
type Checker struct {
	View *view.View
	Txn  *txn.Txn

	Pods    Pods
	Records Records
	Reverts Reverts
}

// Pods stops Pods; see package pods.
type Pods interface {
	Drop(g *model.Group, localPods []*cache.Pod)
}

// Records reads and changes mirror records; see package mirrors.
type Records interface {
	Read(v *model.Volume)
	UnreportedNodes(v *model.Volume, record mirrorstate.Record) (nodes []string)
	WaitOrForceHint(v *model.Volume) string
}

// Reverts starts and ends reverts; see package reverts.
type Reverts interface {
	DropStaleOperations(v *model.Volume, primary string)
}

// CheckPlaces assigns a volume to the node that has its newest generation, and records which nodes have
// data from earlier owners.
func (c *Checker) CheckPlaces(v *model.Volume) error {
	disks, unlock := c.View.Reports.LockDisks()
	defer unlock()

	if disks.Places[v.Owner()].Own[v.ID()] > 0 {
		v.Ownership.New = false // the volume's Pod may have exited before it was reported as running
	}

	if node, generation := c.findBetterDirectory(disks, v); node != "" {
		c.adoptDirectory(v, node, generation)
		return nil
	}

	if c.allPlacesReported(disks) {
		v.State.Quarantined = c.quarantinedData(disks, v)
	}
	return nil
}

// findBetterDirectory returns the node whose directory should replace the one that the store
// records, and that directory's generation. The node is empty if there is none.
func (c *Checker) findBetterDirectory(disks reports.Disks, v *model.Volume) (best string, bestGeneration int64) {
	if v.Ownership.Mirrored {
		return "", 0
	}

	bestGeneration = v.Ownership.Generation
	for _, name := range slices.Sorted(maps.Keys(disks.Places)) {
		generation := disks.Places[name].Own[v.ID()]
		newer := generation > bestGeneration && c.View.MayBeNewer(v, name)
		substitute := generation == bestGeneration && c.mayReplaceOwner(v, name)
		if newer || substitute {
			best = name
			bestGeneration = generation
		}
	}
	return best, bestGeneration
}

// mayReplaceOwner reports whether a node may become a volume's owner without having newer data.
func (c *Checker) mayReplaceOwner(v *model.Volume, node string) bool {
	if !c.View.InCluster(node) {
		return false
	}
	if !c.View.InCluster(v.Owner()) {
		return true
	}
	return v.State.Missing() && node != v.Owner()
}

// adoptDirectory makes the directory that a node has reported the volume's data.
func (c *Checker) adoptDirectory(v *model.Volume, node string, generation int64) {
	text := "now using the data found on " + node + " because " + v.Owner() +
		" has left the cluster or lost the data"
	if generation > v.Ownership.Generation {
		text = "now using the data on " + node +
			" because that data is newer than the cluster's record of the volume"
	}
	c.Txn.Event(v, corev1.EventTypeWarning, "DataFound", text)

	if node != v.Owner() {
		storage.SetVolumeNode(v.PV, node)
		v.RemoveReplica(node)
	}
	v.Move = nil
	v.State.MissingSince = time.Time{}
	v.Ownership.Generation = generation
}

// quarantinedData returns the data of a volume's earlier owners that the user may still need.
func (c *Checker) quarantinedData(disks reports.Disks, v *model.Volume) []storage.QuarantinedData {
	var quarantined []storage.QuarantinedData
	for _, name := range slices.Sorted(maps.Keys(disks.Places)) {
		for _, data := range disks.Places[name].Quarantined {
			if data.ID == v.ID() && !c.ownerCovers(disks, v, data) {
				data.Node = name
				quarantined = append(quarantined, data)
			}
		}
	}
	return quarantined
}

// ownerCovers reports whether a volume's owner is ready and has all of the quarantined data. Such
// data need not be reported to the user. If the owner is lost, the quarantined data may be the only
// copy.
func (c *Checker) ownerCovers(disks reports.Disks, v *model.Volume, data storage.QuarantinedData) bool {
	if !c.View.IsReady(v.Owner()) {
		return false
	}
	origins := disks.Places[v.Owner()].Origins
	return slices.ContainsFunc(origins, func(origin reports.Origin) bool { return origin.Covers(data) })
}

// allPlacesReported reports whether every ready node has reported its disk, or the reports are
// overdue.
func (c *Checker) allPlacesReported(disks reports.Disks) bool {
	for name, n := range c.View.Nodes {
		if _, reported := disks.Places[name]; n.Ready && !reported {
			return c.View.Reports.Overdue()
		}
	}
	return true
}
