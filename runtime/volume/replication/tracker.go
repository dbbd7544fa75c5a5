package replication

import (
	"slices"
	"sort"
	"strings"

	"github.com/skein-dev/skein/runtime/volume/watch"
)

// minTracked is the number of files from which tracking the changes of a tree is faster than a walk.
const minTracked = 2000

// pollInterval is the number of files after which a scan receives the queued changes.
const pollInterval = 256

// A tracker lets the scans of one tree skip the files that have not changed. The first scan walks the
// tree, and adds its directories.
type tracker struct {
	*watch.Watcher
	// linked has the files with several names. The kernel reports only the name through which a file was
	// written, and the first name depends on the others, so every scan examines all of them.
	linked map[fileID]bool
	walked bool // the first scan has ended
	// stale means that a file has got a second name, and the scan may have skipped its first.
	stale   bool
	visited int
}

// newTracker returns nil if changes cannot be tracked.
func newTracker() *tracker {
	w, err := watch.New()
	if err != nil {
		return nil
	}
	return &tracker{Watcher: w, linked: map[fileID]bool{}}
}

// isCurrent reports whether the next scan can skip files. t may be nil.
func (t *tracker) isCurrent() bool {
	if t == nil {
		return false
	}
	t.Poll()
	return t.walked && t.Complete() && !t.stale
}

// visit is called for each file that a scan examines. t may be nil.
func (t *tracker) visit() {
	if t == nil {
		return
	}
	t.visited++
	if t.visited%pollInterval == 0 {
		t.Poll()
	}
}

// addLink is called for each name of a file that has several. t may be nil.
func (t *tracker) addLink(id fileID, path string) {
	if t == nil {
		return
	}
	t.stale = t.stale || t.walked && !t.linked[id]
	t.linked[id] = true
	t.Touch(path)
}

// endWalk completes the first scan, whose result is x. A file that was opened before its directory was
// added can change without an event.
func (t *tracker) endWalk(x *index) {
	open, err := watch.OpenInodes()
	if err != nil {
		return
	}

	for _, e := range x.entries {
		if e.regular() && open[e.seen.inode] {
			t.Touch(e.path)
		}
	}
	t.walked = true
}

// subtree returns the entries for a path and everything below it. x may be nil.
func (x *index) subtree(path string) []*entry {
	e := x.get(path)
	if e == nil {
		return nil
	}
	if !e.isDir() {
		return []*entry{e}
	}

	start, _ := slices.BinarySearchFunc(x.entries, path, func(e *entry, path string) int { return comparePaths(e.path, path) })
	rest := x.entries[start+1:]
	prefix := path + "/"
	below := sort.Search(len(rest), func(i int) bool { return !strings.HasPrefix(rest[i].path, prefix) })
	return x.entries[start : start+1+below]
}
