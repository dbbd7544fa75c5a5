package archive

import "io/fs"

// inodeOf tells nothing here: each name is a file of its own.
func inodeOf(fs.FileInfo) (is Inode, several bool) { return Inode{}, false }
