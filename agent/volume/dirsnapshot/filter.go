package dirsnapshot

import (
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/volume/backup/hostfiles"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

const gitDir = ".git"

// A filter selects the paths of a directory that snapshots lack and reverts leave.
type filter struct {
	left  map[string]bool
	found map[string]bool // the paths that it has omitted
	// leavesGit is set for a host path, which may have the user's checkouts. A volume has only a service's data.
	leavesGit bool
}

func newFilter(p place) *filter {
	f := &filter{left: map[string]bool{}, found: map[string]bool{}, leavesGit: p.Volume == ""}
	for _, path := range p.Left {
		f.left[string(path)] = true
	}
	return f
}

func (f *filter) leaves(path string) bool {
	name := path[strings.LastIndexByte(path, '/')+1:]
	if name == gitDir && f.leavesGit {
		return true
	}
	return name == clusterbackup.MarkFile || strings.HasPrefix(name, clusterbackup.StagingPrefix) || f.left[path]
}

func (f *filter) omit(path string) bool {
	if !f.leaves(path) {
		return false
	}
	f.found[path] = true
	return true
}

func (f *filter) omitDir(parentFD int, name, path string) bool {
	if !hostfiles.IsBackupDir(parentFD, name) {
		return false
	}
	f.left[path] = true
	f.found[path] = true
	return true
}

func (f *filter) omitted() []string { return slices.Sorted(maps.Keys(f.found)) }

// leftPaths returns the value of place.Left after a read.
func (f *filter) leftPaths() (paths []rawStr) {
	for _, path := range slices.Sorted(maps.Keys(f.left)) {
		paths = append(paths, rawStr(path))
	}
	return paths
}
