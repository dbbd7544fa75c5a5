package headroom

// A revert may take a part of the headroom, because it is often the cure for a full disk.
const (
	// floorPercent is the free space that even a revert leaves.
	floorPercent = 1
	// smallRevert is the size up to which a revert may start on a node with DiskPressure, or cause it.
	smallRevert = 64 << 20
)

// Floor returns the bytes of a disk that a node does not use for a revert.
func Floor(diskSize int64) int64 { return diskSize / 100 * floorPercent }

// MissingForRevert returns the bytes that must be freed before the leader starts a revert that needs
// the given space. Its limit is above the Floor, so that a revert that has started can finish.
func MissingForRevert(needed, free, diskSize int64) int64 {
	if needed == 0 {
		return 0
	}

	limit := diskSize / 100 * PressurePercent
	if needed <= smallRevert {
		limit = 2 * Floor(diskSize)
	}
	return max(0, needed+limit-free)
}
