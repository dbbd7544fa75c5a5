package movein

import (
	"io/fs"
	"syscall"
)

// diskUsage returns the space that a file occupies, and its inode if it has several names.
func diskUsage(info fs.FileInfo) (bytes int64, linkedInode uint64) {
	const blockSize = 512
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return info.Size(), 0
	}
	if stat.Nlink > 1 && !info.IsDir() {
		linkedInode = stat.Ino
	}
	return stat.Blocks * blockSize, linkedInode
}
