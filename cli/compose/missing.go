package compose

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// A MissingDir is a mounted local directory that has no files to copy into its claim, because it
// does not exist or cannot be read. That matters only while the claim has no data.
type MissingDir struct {
	Claim, At string
	Path      string // as written in the Compose file
	Err       error  // why it cannot be read; nil if it does not exist
	Required  bool   // it has "create_host_path: false"
}

// recordMissing adds the source of a mount to the manifest's MissingDirs if it is such a directory.
func (c *converter) recordMissing(claim string, m volumeMount) {
	path := c.displayPath(m.Source)
	if isFile(m.Source) || slices.ContainsFunc(c.out.MissingDirs, func(d MissingDir) bool { return d.Path == path }) {
		return
	}

	dir, err := os.Open(m.Source)
	if err == nil {
		dir.Close()
		return
	}

	missing := MissingDir{Claim: claim, At: m.at, Path: path, Required: !m.mayCreateSource()}
	if !isAbsent(m.Source) {
		missing.Err = err
	}
	c.out.MissingDirs = append(c.out.MissingDirs, missing)
}

// isAbsent reports whether a path is known not to exist. That excludes a path through a broken symbolic
// link, whose files may be on a disk that is not mounted.
func isAbsent(name string) bool {
	if _, err := os.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	parent := filepath.Dir(name)
	_, err := os.Stat(parent)
	return err == nil || parent == name || isAbsent(parent)
}
