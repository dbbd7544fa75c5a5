package storage

import "time"

// ThinOverhead is the disk space that is planned for the file system of a thin copy, apart from its
// files. Most of it is the journal.
const ThinOverhead = 64 << 20

// A DiskUsage describes the disk that holds a node's volumes, in bytes.
type DiskUsage struct {
	Size int64
	Free int64
	// Volumes has the space of the node's directories and images, by volume ID. It omits replicas
	// of directories, and snapshots.
	Volumes map[string]int64
	// Freezes has the longest recent freeze of each volume's Pods, by volume ID.
	Freezes map[string]time.Duration
}

// MaxFreeze is how long Pods may be frozen while their directories are read.
const MaxFreeze = 3 * time.Second
