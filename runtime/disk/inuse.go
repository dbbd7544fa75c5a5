package disk

import "golang.org/x/sys/unix"

// InUse returns the used and usable bytes of a file system. As in df, blocks reserved for root
// count as neither used nor usable. All disk usage figures should come from this function.
func InUse(fs *unix.Statfs_t) (used, total uint64) {
	size := uint64(fs.Bsize)
	used = (fs.Blocks - fs.Bfree) * size
	return used, used + fs.Bavail*size
}
