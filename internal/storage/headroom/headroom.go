// Package headroom defines how much of a node's disk must stay free. The leader and the nodes share
// these limits, so that each is reached before the next.
package headroom

// The limits, in percent of the disk's size.
const (
	// previewPercent stops the growth of previews.
	previewPercent = 14
	// reservePercent stops new reservations. The difference to writePercent is left for snapshots
	// and thin volumes.
	reservePercent = 10
	// writePercent stops the growth of thin volumes, so that Raft and the agent can continue.
	writePercent = 7
	// PressurePercent is the free space at which a node has DiskPressure.
	PressurePercent = 5
)

// ForReservations returns the bytes of a disk that the leader does not give to mirrored volumes.
func ForReservations(diskSize int64) int64 { return diskSize / 100 * reservePercent }

// ForWrites returns the bytes of a disk that a node does not use for the growth of volumes.
func ForWrites(diskSize int64) int64 { return diskSize / 100 * writePercent }

// ForPreviews returns the bytes of a disk that previews leave free, so that they cause neither the
// removal of deleted claims nor the refusal of a new copy.
func ForPreviews(diskSize int64) int64 { return diskSize / 100 * previewPercent }

// Margin returns the part of ForWrites that snapshots may use for overwritten data. It ends just
// before DiskPressure.
func Margin(diskSize int64) int64 { return diskSize / 1000 * 18 }

// Slack returns how much of its room a thin volume does not show as free, so that programs get ENOSPC
// before their writes wait.
func Slack(diskSize int64) int64 { return diskSize / 100 }

// MaxAdvance returns the part of ForWrites that a thin volume may use while the space of its deleted
// files is being freed.
func MaxAdvance(diskSize int64) int64 { return diskSize / 100 * 4 }

// ForTakeover is the room above ForWrites that a node needs to take over a thin volume. With less, the
// Pods would restart only to wait again.
const ForTakeover = 64 << 20
