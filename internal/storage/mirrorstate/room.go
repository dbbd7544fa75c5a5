package mirrorstate

import "time"

// A Rank is a snapshot's place in the order in which a node frees space. The lowest goes first.
type Rank int

// The ranks of snapshots. Their values are stored.
const (
	RankPreview Rank = -2 // any snapshot of a preview
	RankOlder   Rank = -1 // from before an older release
	RankUser    Rank = 0  // the user's own, and any that the leader has not ranked
	RankWayBack Rank = 1  // from before the newest release, or data that a revert has set aside
	RankTrial   Rank = 2  // the data to which a trial in progress may return
)

// A Priority says when a snapshot gives way.
type Priority struct {
	Rank Rank `json:"rank,omitempty"`
	// Until SparedUntil, volumes stop growing rather than take the snapshot's space.
	SparedUntil time.Time `json:"sparedUntil,omitzero"`
}

// A RoomPolicy says how a volume shares a node's disk with others.
type RoomPolicy struct {
	// Preview is true if the volume must leave room for production.
	Preview bool `json:"preview,omitempty"`
	// Limited is true if the file system of a thin volume offers only the space that its disks have.
	Limited bool `json:"limited,omitempty"`
	// Reverting is true while a revert is under way, which spares all of the volume's snapshots.
	Reverting bool                `json:"reverting,omitempty"`
	Snapshots map[string]Priority `json:"snapshots,omitempty"` // by ID
}
