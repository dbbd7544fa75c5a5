package replication

import (
	"iter"
	"slices"
)

// A Baseline describes what a Destination has received of a tree. With it, a later Capture reads only the
// files that have changed. After a reboot, it reads all files, but sends only the changes.
type Baseline struct{ index *index }

// ParseBaseline parses the result of Encode. It returns nil if that is damaged.
func ParseBaseline(data []byte) *Baseline {
	x := decodeIndex(data)
	if x == nil {
		return nil
	}
	return &Baseline{index: x}
}

// Encode returns the stored form of b.
func (b *Baseline) Encode() []byte { return b.index.encode() }

// Contents returns the regular files, without their additional hard links.
func (b *Baseline) Contents() iter.Seq[File] {
	return func(yield func(File) bool) {
		for _, e := range b.index.entries {
			if e.regular() && !yield(e.file()) {
				return
			}
		}
	}
}

// Forget removes the files whose content the Destination has lost.
func (b *Baseline) Forget(paths map[string]bool) {
	if len(paths) > 0 {
		b.index = newIndex(slices.DeleteFunc(b.index.entries, func(e *entry) bool { return paths[e.path] }))
	}
}
