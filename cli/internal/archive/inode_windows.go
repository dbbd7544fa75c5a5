package archive

import "io/fs"

// fileInode does not detect hard links on Windows, so each name is copied as a separate file.
func fileInode(fs.FileInfo) (inode Inode, linked bool) { return Inode{}, false }
