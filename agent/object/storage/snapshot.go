package storage

import (
	"slices"
	"time"
)

const (
	// MaxSnapshots is the number of snapshots at which a volume refuses another from a user. A copy
	// can hold more, so that a revert remains possible.
	MaxSnapshots = 50
	// KeepLostSnapshot is how long the loss of a snapshot is reported.
	KeepLostSnapshot = 24 * time.Hour
)

// A SnapshotReason says why a snapshot exists.
type SnapshotReason string

// The reasons for a snapshot.
const (
	SnapshotByUser       SnapshotReason = "user"
	SnapshotBeforeRevert SnapshotReason = "revert"
	// SnapshotBeforeScrub is a mirror's data before a scrub replaced it with the primary's.
	SnapshotBeforeScrub SnapshotReason = "scrub"
	// SnapshotBeforeResize is the data before the unmounted file system was grown.
	SnapshotBeforeResize SnapshotReason = "resize"
	// SnapshotRetired is a whole copy that a failover has set aside. It can be read, but the
	// volume cannot be reverted to it.
	SnapshotRetired SnapshotReason = "failover"
	// SnapshotFound is one that a node has reported, but that the cluster has no record of.
	SnapshotFound SnapshotReason = "found"
)

// A SnapshotPhase is the stage of a snapshot's life.
type SnapshotPhase string

// The phases of a snapshot.
const (
	SnapshotPending SnapshotPhase = "pending" // the primary has been asked to take it
	SnapshotReady   SnapshotPhase = "ready"
	SnapshotDeleted SnapshotPhase = "deleted" // some nodes have yet to delete it
)

// A Snapshot is the leader's record of an earlier state of a mirrored volume.
type Snapshot struct {
	// ID is never reused. It and Name are the same for all Volumes.
	ID     string         `json:"id"`
	Name   string         `json:"name"`
	At     time.Time      `json:"at"`
	Reason SnapshotReason `json:"reason"`
	Phase  SnapshotPhase  `json:"phase"`
	// Request identifies the user's request, which may be sent more than once.
	Request string `json:"request,omitempty"`
	// Volumes has the names of the PersistentVolumes that are reverted and deleted together, including
	// this one. The snapshot of a release may have the same ID in other groups too.
	Volumes []string `json:"volumes"`
	// Nodes have the snapshot, according to their latest reports. They may be down.
	Nodes []string `json:"nodes,omitempty"`
	// Expires is when a ready snapshot is deleted. The record of a deleted one remains until then.
	Expires time.Time `json:"expires,omitzero"`
	// KeptAs is why a release's snapshot is still kept. It is empty until the release has recorded it.
	KeptAs KeepReason `json:"keptAs,omitempty"`
	// Epoch is the epoch in which a pending snapshot must be taken.
	Epoch uint64 `json:"epoch,omitempty"`
	// Joint is true while several nodes take the snapshot at one instant.
	Joint bool `json:"joint,omitempty"`
}

// A SnapshotFailure describes a requested snapshot that could not be taken.
type SnapshotFailure struct {
	ID      string `json:"id"`
	Request string `json:"request,omitempty"`
	Problem string `json:"problem"`
	Void    bool   `json:"void,omitempty"` // as in Outcome
}

// A LostSnapshot is a snapshot that no node has any more, although it was neither deleted nor expired.
type LostSnapshot struct {
	ID    string    `json:"id"`
	Name  string    `json:"name"`
	Node  string    `json:"node"` // the last that had it
	Cause string    `json:"cause"`
	At    time.Time `json:"at"` // of the loss
}

// Snapshot returns the snapshot with an ID in any phase, or nil. The result points into s.
func (s *MirrorState) Snapshot(id string) *Snapshot {
	return s.findSnapshot(func(snapshot Snapshot) bool { return snapshot.ID == id })
}

// SnapshotNamed returns the pending or ready snapshot with a name, or nil. The result points into s.
func (s *MirrorState) SnapshotNamed(name string) *Snapshot {
	return s.findSnapshot(func(snapshot Snapshot) bool {
		return snapshot.Name == name && snapshot.Phase != SnapshotDeleted
	})
}

func (s *MirrorState) findSnapshot(match func(Snapshot) bool) *Snapshot {
	if i := slices.IndexFunc(s.Snapshots, match); i >= 0 {
		return &s.Snapshots[i]
	}
	return nil
}

// A SnapshotRequest is a user's request for a snapshot of a claim and its group.
type SnapshotRequest struct {
	Name    string // empty to derive one from the time
	Request string // as in Snapshot
}

// A SnapshotPlan describes a snapshot that the leader has requested.
type SnapshotPlan struct {
	ID     string
	Name   string
	Claims []string // that it covers, sorted
	// LeftOut lists the claims that the same Pods use, but that are not mirrored.
	LeftOut []string
}

// A NodeCut asks a primary to take a snapshot of all its volumes that have this ID, at one instant.
type NodeCut struct {
	ID    string `json:"id"`
	Epoch uint64 `json:"epoch"` // the request is void in any other
	// Joint is true if the node must wait for other nodes at each CutStage.
	Joint bool `json:"joint,omitempty"`
}

// A CutStage is a point at which the nodes of a joint cut wait for each other.
type CutStage string

// The stages of a joint cut, in order.
const (
	CutPrepared CutStage = "prepared" // the before-copy hooks have finished
	CutFlushed  CutStage = "flushed"  // the cached data is durable
	CutPaused   CutStage = "paused"   // writes wait
)

// CutPartner is the name under which the leader takes part in a joint cut. No node can have it.
const CutPartner = "(directories)"

// TimeName returns the name of a snapshot that is derived from its time.
func TimeName(at time.Time) string { return at.UTC().Format("20060102-150405") }

// SetAsideName returns the name of the snapshot with the data before a revert.
func SetAsideName(at time.Time) string { return "before-revert-" + TimeName(at) }

// An Outcome is a primary's report that it has carried out a NodeCut or a NodeRevert.
type Outcome struct {
	ID      string
	Problem string // empty after success
	Void    bool   // the Problem has only interrupted a cut, so another attempt may succeed
}

// A RetiredCopy is a node's report on a copy that it has set aside; see SnapshotRetired.
type RetiredCopy struct {
	Volume string // volume ID
	ID     string // starts with mirrorstate.RetiredPrefix
	At     time.Time
}
