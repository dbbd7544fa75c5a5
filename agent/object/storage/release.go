package storage

import "time"

const (
	// SnapshotBeforeRelease is the data before a release or a new revision could change it.
	SnapshotBeforeRelease SnapshotReason = "release"
	// KeepReleaseSnapshots is how long such a snapshot is kept at most.
	KeepReleaseSnapshots = 7 * 24 * time.Hour
	// MaxReleaseSnapshots limits them for a project or a Deployment. They do not count toward MaxSnapshots.
	MaxReleaseSnapshots = 10
)

// A ClaimState is the result of the attempt to keep the data of a claim for an undo.
type ClaimState string

// The states of a ReleaseClaim.
const (
	ClaimPending     ClaimState = "pending"
	ClaimSaved       ClaimState = "saved"
	ClaimEmpty       ClaimState = "empty" // it had no data yet
	ClaimKept        ClaimState = "kept"  // an undo has left its data as it was
	ClaimNotMirrored ClaimState = "not-mirrored"
	ClaimFailed      ClaimState = "failed"
)

// A ReleaseClaim refers to the snapshot of one claim. The snapshot may have been deleted since.
type ReleaseClaim struct {
	Claim   string     `json:"claim"`
	State   ClaimState `json:"state"`
	Problem string     `json:"problem,omitempty"` // why it is ClaimPending or ClaimFailed

	// These fields are set with ClaimSaved.
	Volume   string `json:"volume,omitempty"`   // name of the PersistentVolume
	Snapshot string `json:"snapshot,omitempty"` // ID
}

// A ReleaseSnapshotRequest asks for a snapshot of claims at one instant. Repeating it returns the
// progress, and starts another attempt if the last one was void.
type ReleaseSnapshotRequest struct {
	Namespace string
	Claims    []string
	Name      string // of the snapshot; it has a suffix while another snapshot has the name
	Request   string // as in Snapshot
	// Final fails the claims instead of waiting or trying again. A running attempt stays pending.
	Final bool
	// Partner makes the nodes wait for CutPartner at each CutStage. A pending claim then has the ID of the
	// snapshot, once that has begun.
	Partner bool
}

// An UndoRevertRequest asks for one revert of several claims, each to its own snapshot. Either all
// of them return to their snapshots, or none does.
type UndoRevertRequest struct {
	Namespace string
	Claims    []ReleaseClaim
	Request   string // as in Snapshot
	Preview   bool   // change nothing
	Discard   bool   // as in Revert
	EndsTrial bool   // as in Revert
}

// An UndoRevertPlan describes the effects of an UndoRevertRequest.
type UndoRevertPlan struct {
	At    time.Time // of the oldest snapshot
	Bytes int64     // that have been written since the snapshots
	Pods  []string  // that use the claims
	// Moves has the node to which a claim moves first, because its primary lacks a snapshot.
	Moves     map[string]string
	Discarded []string // as in RevertPlan
}
