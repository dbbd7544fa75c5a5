package replication

import (
	"cmp"
	"iter"
	"slices"

	"golang.org/x/sys/unix"
)

// The methods in this file treat a Baseline as the description of a tree. A nil Baseline has no files.

func (b *Baseline) indexOrNil() *index {
	if b == nil {
		return nil
	}
	return b.index
}

func (x *index) all() []*entry {
	if x == nil {
		return nil
	}
	return x.entries
}

// resolve returns e with the metadata and content of its first name. It returns nil if e is nil, or if that
// name was deleted during a pass without a freeze.
func (x *index) resolve(e *entry) *File {
	if e == nil {
		return nil
	}
	first := e
	if e.link != "" {
		first = x.get(e.link)
		if !first.regular() {
			return nil
		}
	}

	f := first.file()
	f.Path = e.path
	f.Link = e.link
	return &f
}

// Is reports whether no pass has found a change between two results of Capture.Baseline and Source.Since.
func (b *Baseline) Is(other *Baseline) bool { return b.indexOrNil() == other.indexOrNil() }

// File returns the file at a path, or nil.
func (b *Baseline) File(path string) *File {
	x := b.indexOrNil()
	return x.resolve(x.get(path))
}

// Subtree returns the file at a path, and all below it. A directory precedes its contents.
func (b *Baseline) Subtree(path string) iter.Seq[*File] {
	x := b.indexOrNil()
	if path == "" {
		return x.files(x.all(), func(*entry) bool { return true })
	}
	return x.files(x.subtree(path), func(*entry) bool { return true })
}

// Links returns the additional names of the files with hard links.
func (b *Baseline) Links() iter.Seq[*File] {
	x := b.indexOrNil()
	return x.files(x.all(), func(e *entry) bool { return e.link != "" })
}

func (x *index) files(entries []*entry, match func(*entry) bool) iter.Seq[*File] {
	return func(yield func(*File) bool) {
		for _, e := range entries {
			if !match(e) {
				continue
			}
			if f := x.resolve(e); f != nil && !yield(f) {
				return
			}
		}
	}
}

// Diff returns the versions in b and in other of each path that differs, in the order of ComparePaths. One of
// them may be nil. An additional hard link differs only if it has another first name.
func (b *Baseline) Diff(other *Baseline) iter.Seq2[*File, *File] {
	x := b.indexOrNil()
	y := other.indexOrNil()
	return func(yield func(*File, *File) bool) {
		left := x.all()
		right := y.all()
		for len(left)+len(right) > 0 {
			order := cmp.Compare(len(right), len(left))
			if len(left) > 0 && len(right) > 0 {
				order = comparePaths(left[0].path, right[0].path)
			}

			var l, r *entry
			if order <= 0 {
				l, left = left[0], left[1:]
			}
			if order >= 0 {
				r, right = right[0], right[1:]
			}
			if l.same(r) {
				continue
			}
			if from, to := x.resolve(l), y.resolve(r); from != to && !yield(from, to) {
				return
			}
		}
	}
}

// ComparePaths orders paths so that the contents of a directory follow it directly.
func ComparePaths(a, b string) int { return comparePaths(a, b) }

// Describes reports whether a file has the inode, size and modification time that it had when it was read.
func (b *Baseline) Describes(path string, st *unix.Stat_t) bool {
	x := b.indexOrNil()
	e := x.get(path)
	if e != nil && e.link != "" {
		e = x.get(e.link)
	}
	return e != nil && e.seen.inode == st.Ino && e.seen.size == st.Size && e.seen.mtime == timestamp{st.Mtim.Sec, uint32(st.Mtim.Nsec)}
}

// With returns a Baseline that has some paths as other has them, and all others as b has them. The caller
// must ensure that the result is a tree.
func (b *Baseline) With(other *Baseline, paths map[string]bool) *Baseline {
	entries := slices.DeleteFunc(slices.Clone(b.index.entries), func(e *entry) bool { return paths[e.path] })
	for path := range paths {
		entries = append(entries, other.index.get(path))
	}
	sortEntries(entries)
	return &Baseline{index: newIndex(entries)}
}

// withStart returns an index that starts with the entries of an unfinished scan, and continues with those of
// x, which may be nil.
func (x *index) withStart(start []*entry) *index {
	if len(start) == 0 {
		return nil
	}

	last := start[len(start)-1].path
	next, found := slices.BinarySearchFunc(x.all(), last, func(e *entry, path string) int { return comparePaths(e.path, path) })
	if found {
		next++
	}
	return newIndex(slices.Concat(start, x.all()[next:]))
}

// SetAttributes gives the file at a path exactly the extended attributes of f, as far as its file system can
// store them. It follows no symbolic link in the last element.
func (f *File) SetAttributes(path string) error {
	_, err := writeAttributes(path, encodeAttributes(f.Attrs))
	return err
}
