package rewrite

import (
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// LaterWrites finds the data that Apply would replace, and that another program may have written since an
// earlier Plan began to turn before into the target.
//
// added has the paths that the earlier Plan did not change, so that before.With(p.Present, added) is the tree
// with those writes. hasOthers means that there is more such data, which cannot be told from an interrupted
// write or does not fit into before.
func (p *Plan) LaterWrites(before *replication.Baseline) (added map[string]bool, hasOthers bool) {
	planned := map[string]bool{}
	for old, desired := range before.Diff(p.Target) {
		planned[either(old, desired).Path] = true
	}
	linked := map[string]bool{}
	for _, tree := range []*replication.Baseline{before, p.Present} {
		for link := range tree.Links() {
			linked[link.Path] = true
			linked[link.Link] = true
		}
	}

	added = map[string]bool{}
	for _, c := range p.Changes {
		old := before.File(c.Path)
		wasDir := isDir(old) && isDir(c.Old)
		if c.Old == nil || wasDir {
			continue
		}

		parent := parentOf(c.Path)
		hasParent := added[parent] || isDir(before.File(parent))
		fits := hasParent && !isDir(old) && !linked[c.Path]
		switch {
		case fits && !planned[c.Path]:
			added[c.Path] = true
		case !isMixture(c.Old, old, c.New):
			hasOthers = true
		}
	}
	return added, hasOthers
}

// isMixture reports whether all data of f is in one of two other versions, which may be nil.
func isMixture(f, a, b *replication.File) bool {
	if !isRegular(f) {
		hasTarget := func(other *replication.File) bool { return other != nil && other.Target == f.Target }
		return f.Target == "" || hasTarget(a) || hasTarget(b)
	}

	notInA := map[int]bool{}
	for i := range differing(f, a) {
		notInA[i] = true
	}
	for i := range differing(f, b) {
		if notInA[i] && blockID(f, i) != (blocks.ID{}) {
			return false
		}
	}
	return true
}

// IsKeptIn reports whether another state of the tree has all data that Apply would replace.
func (p *Plan) IsKeptIn(other *replication.Baseline) bool {
	for _, c := range p.Changes {
		if c.Old != nil && !isMixture(c.Old, other.File(c.Path), c.New) {
			return false
		}
	}
	return true
}
