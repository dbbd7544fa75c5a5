package storage

import "time"

// A RevertPhase is the stage of a revert. All volumes of a revert are in the same phase.
type RevertPhase string

// The phases of a revert. Until RevertWriting, the data is unchanged.
const (
	RevertStopping RevertPhase = "stopping" // the Pods stop, and the volumes are unmounted
	RevertSaving   RevertPhase = "saving"   // the primaries take the snapshot Fallback
	RevertChecking RevertPhase = "checking" // with Discard, they verify the target instead
	RevertClearing RevertPhase = "clearing" // with Discard, the copies then delete the newer snapshots
	RevertWriting  RevertPhase = "writing"  // the primaries write the saved blocks back
)

// A Revert is the intent to return a mirrored volume to a snapshot. No Pod starts while it exists.
type Revert struct {
	// Since identifies the revert. It is the same for all Volumes.
	Since   time.Time   `json:"since"`
	Request string      `json:"request,omitempty"` // as in Snapshot
	Volumes []string    `json:"volumes"`           // names of the PersistentVolumes, sorted
	Phase   RevertPhase `json:"phase"`

	Name   string `json:"name"`   // of the target, for messages
	Target string `json:"target"` // snapshot ID
	// Fallback is the ID of a snapshot of the state before the revert. It is empty until
	// RevertSaving, and equal to Target if that state is not worth keeping.
	Fallback string `json:"fallback,omitempty"`
	// Required is true if the volume is unusable until it has been reverted.
	Required bool `json:"required,omitempty"`
	// Discard is true if the user has chosen not to keep the newer data.
	Discard bool `json:"discard,omitempty"`
	// EndsTrial is true if the revert removes only the writes of a trial. The data then has the effects
	// of all earlier Jobs, so it does not count as replaced.
	EndsTrial bool `json:"endsTrial,omitempty"`

	// Attempt identifies the current NodeRevert.
	Attempt string `json:"attempt,omitempty"`
	// Undoing is why the volumes return to Fallback instead, or empty.
	Undoing string `json:"undoing,omitempty"`
	// Problem is why the revert makes no progress.
	Problem string `json:"problem,omitempty"`
}

// A RevertResult describes how the most recent revert of a volume has ended.
type RevertResult struct {
	Since   time.Time `json:"since"`
	Request string    `json:"request,omitempty"`
	Name    string    `json:"name"` // of the target
	// SetAside is the name of the snapshot that has the data from before the revert, if any.
	SetAside string `json:"setAside,omitempty"`
	// Problem is empty after success. Otherwise it also says which data the volume has, if known.
	Problem string `json:"problem,omitempty"`
}

// A RevertRequest is a user's request to return a claim and its group to a snapshot.
type RevertRequest struct {
	Name string // of the snapshot
	// ID is that of the RevertPlan which the user has confirmed. If it is set, the request fails
	// if the name now refers to another snapshot.
	ID      string
	Request string // as in Snapshot
	Preview bool   // change nothing
	Discard bool   // as in Revert
}

// A RevertPlan describes the effects of a revert.
type RevertPlan struct {
	ID     string // of the snapshot
	At     time.Time
	Claims []string // that return to the snapshot, sorted
	// LeftOut lists the claims that the same Pods use, but that keep their present data.
	LeftOut []string
	Pods    []string // that restart, sorted
	// Discarded has the names of the newer snapshots that a revert with Discard deletes.
	Discarded []string
	// Since is that of the Revert and its RevertResult. It is zero in a preview.
	Since time.Time
}

// A NodeRevert asks a primary to return its unmounted volume to a snapshot.
type NodeRevert struct {
	Attempt  string `json:"attempt"`
	Target   string `json:"target"`
	Fallback string `json:"fallback"`
	// Check is true if the primary only verifies that it can read the target.
	Check bool `json:"check,omitempty"`
}
