// Package backupsource defines how the node that coordinates a volume backup and the node that
// reads the data agree on where to read it.
package backupsource

import "errors"

// Replica, as the name of the data in a BackupSource, selects the callee's replica of the volume.
// Quarantined data never has this name.
const Replica = ".replica"

// ErrNoRoom means that the volume's node cannot take a snapshot. Nothing has been written, so the
// backup can be repeated from a replica.
var ErrNoRoom = errors.New("the volume's disk is too full for a temporary copy")

// ErrBusy means that data could not be read at one instant within the limit of a pause.
var ErrBusy = errors.New("the pause would be too long")

// UnfrozenWarning describes a volume backup whose files were read without a freeze.
const UnfrozenWarning = "the files changed too quickly for a freeze and were read while their Pods were running, " +
	"so the backup is consistent only if the before-copy hook made them safe to read"

// SnapshotPrefix and an ID, as the name of the data in each BackupSource of a group, select existing
// snapshots of mirrored volumes.
const SnapshotPrefix = ".snapshot-"

// A Group selects the data of a claim's consistency group for a cluster backup.
type Group struct {
	Namespace, Claim string
	// Members, if not nil, limits the group to these claims. Its values are the IDs of the snapshots to
	// read, or are all empty for the current data.
	Members map[string]string
}
