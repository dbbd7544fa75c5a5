package tartree

import "io/fs"

// inodeOf does not detect hard links on Windows, so each name is copied as a separate file.
func inodeOf(fs.FileInfo) (id inode, linked bool) { return inode{}, false }
