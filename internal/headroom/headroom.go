// Package headroom defines how much of a node's disk must stay free. The leader and the nodes share
// these limits, so that each is reached before the next.
package headroom

// The limits, in percent of the disk's size.
const (
	// reservePercent stops new reservations. The difference to writePercent is left for snapshots
	// and thin volumes.
	reservePercent = 10
	// writePercent stops the growth of snapshots and thin volumes, so that Raft and the agent can
	// continue.
	writePercent = 7
	// PressurePercent is the free space at which a node has DiskPressure.
	PressurePercent = 5
)

// ForReservations returns the bytes of a disk that the leader does not give to mirrored volumes.
func ForReservations(diskSize int64) int64 { return diskSize / 100 * reservePercent }

// ForWrites returns the bytes of a disk that a node does not use for snapshots or thin volumes.
func ForWrites(diskSize int64) int64 { return diskSize / 100 * writePercent }
