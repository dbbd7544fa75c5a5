package replication

import "os"

// A Tree is a directory of the host that a Capture reads. Its methods accept a nil Tree, which stands for a
// volume.
type Tree struct {
	Dir *os.File
	// Only, if not empty, is the name of the only file to read.
	Only string
	// Omit reports whether to leave out a path, which is relative to Dir. It is called before the path is
	// accessed, so it can omit a mount point that hangs.
	Omit func(path string) bool
	// OmitDir is like Omit for a directory, which is the entry name of the open directory parentFD.
	OmitDir func(parentFD int, name, path string) bool
}

// list returns the names in one of the tree's directories.
func (t *Tree) list(dir *os.File) ([]string, error) {
	if t != nil && t.Only != "" && dir.Name() == "" {
		return []string{t.Only}, nil
	}
	return dir.Readdirnames(-1)
}

func (t *Tree) omits(path string) bool { return t != nil && t.Omit != nil && t.Omit(path) }

func (t *Tree) omitsDir(parentFD int, name, path string) bool {
	return t != nil && t.OmitDir != nil && t.OmitDir(parentFD, name, path)
}
