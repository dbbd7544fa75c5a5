//go:build !linux

package movein

import "io/fs"

func diskUsage(info fs.FileInfo) (bytes int64, linkedInode uint64) { return info.Size(), 0 }
