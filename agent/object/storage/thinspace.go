package storage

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
}
