package movein

import (
	"io/fs"
	"syscall"

	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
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

func diskOf(path string) (plan.Disk, error) {
	var stat syscall.Statfs_t
	err := syscall.Statfs(path, &stat)
	return plan.Disk{Size: int64(stat.Blocks) * stat.Frsize, Free: int64(stat.Bavail) * stat.Frsize}, err
}
