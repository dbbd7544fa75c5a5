//go:build !linux

package compose

import "io/fs"

// fileOwner always returns root: containers run on Linux, where the local user IDs have no meaning.
func fileOwner(fs.FileInfo) (uid, gid uint32) { return 0, 0 }
