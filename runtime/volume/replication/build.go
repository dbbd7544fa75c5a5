package replication

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// build computes a replica's next index from its previous one and the received frames. If it has a
// tree, it also updates the files. An interrupted build can be repeated from the start.
type build struct {
	base *index
	tree *tree // nil if nothing is written
	// survives reports whether a path for which content was sent is still a regular file at the end
	// of the update. If it is nil, every path is. Content for other paths is discarded: when a redo
	// is repeated, such a path may already be deleted, or may be a hard link to a file that has its
	// final content.
	survives func(p string) bool

	files      map[string]*content // files for which content was received
	current    *content
	path       string
	dst        *tree             // destination of the current file's content; nil discards it
	set        map[string]*entry // new or changed entries
	deleted    map[string]bool
	extraBytes int64  // upper bound on additional disk usage, in bytes
	buf        []byte // the last frame, decompressed
}

// content is the size and block sums of a file.
type content struct {
	size   int64
	blocks []sum
}

func newBuild(base *index, t *tree) *build {
	return &build{base: base, tree: t, files: map[string]*content{}, set: map[string]*entry{}, deleted: map[string]bool{}}
}

func (b *build) file(p string, size int64, fresh bool) error {
	c := &content{size: size, blocks: make([]sum, numBlocks(size))}
	if !fresh {
		old := b.files[p]
		if e := b.base.get(p); old == nil && e.regular() {
			old = &content{size: e.size, blocks: e.blocks}
		}
		if old == nil || blockSize(old.size) != blockSize(size) {
			return fmt.Errorf("received a partial update for %q, but the replica does not have that file: %w", p, errMalformed)
		}
		copy(c.blocks, old.blocks)
	}
	b.path = p
	b.current = c
	b.files[p] = c
	b.dst = b.tree
	if b.survives != nil && !b.survives(p) {
		b.dst = nil
	}
	if b.dst == nil {
		return nil
	}
	return b.dst.file(p, size, fresh)
}

// span returns the range of blocks that covers n bytes at an offset in the current file.
func (b *build) span(offset, n int64) (first, last int64, err error) {
	if b.current == nil || offset < 0 || n <= 0 || offset > b.current.size || n > b.current.size-offset || offset%blockSize(b.current.size) != 0 {
		return 0, 0, errProtocol
	}
	block := blockSize(b.current.size)
	if end := offset + n; end != b.current.size && end%block != 0 {
		return 0, 0, errProtocol
	}
	return offset / block, (offset + n + block - 1) / block, nil
}

func (b *build) data(offset int64, data []byte) error {
	first, last, err := b.span(offset, int64(len(data)))
	if err != nil {
		return err
	}
	block := blockSize(b.current.size)
	for i := first; i < last; i++ {
		if b.current.blocks[i] == (sum{}) {
			b.extraBytes += block
		}
		b.current.blocks[i] = blockSum(data[(i-first)*block : min((i-first+1)*block, int64(len(data)))])
	}
	if b.dst == nil {
		return nil
	}
	return withPath(b.path, b.dst.data(offset, data))
}

func (b *build) zero(offset, n int64) error {
	first, last, err := b.span(offset, n)
	if err != nil {
		return err
	}
	clear(b.current.blocks[first:last])
	if b.dst == nil {
		return nil
	}
	return withPath(b.path, b.dst.zero(offset, n))
}

// changes applies a frame produced by changesTo.
func (b *build) changes(body []byte) error {
	p := &parser{b: body}
	for len(p.b) > 0 && !p.failed {
		switch p.bytes(1)[0] {
		case changeSet:
			e := p.entry(false)
			if !isCleanPath(e.path) || !isCleanPath(e.link) || e.path == "" && !e.isDir() {
				return errProtocol
			}
			b.set[e.path] = e
			b.extraBytes += 4096 // estimate for the directory entry and the inode
		case changeDelete:
			deleted := p.string()
			if deleted == "" || !isCleanPath(deleted) {
				return errProtocol
			}
			b.deleted[deleted] = true
		default:
			return errProtocol
		}
	}
	if p.failed {
		return errProtocol
	}
	return nil
}

// index returns the resulting index of the replica.
func (b *build) index() *index {
	entries := make([]*entry, 0, len(b.set)+len(b.files))
	add := func(e *entry, isNew bool) {
		c := b.files[e.path]
		if e.regular() && (c != nil || isNew) {
			if !isNew {
				clone := *e
				e = &clone
			}
			if old := b.base.get(e.path); c != nil {
				e.blocks = c.blocks
			} else if old.regular() && old.size == e.size {
				e.blocks = old.blocks
			}
		}
		entries = append(entries, e)
	}
	if b.base != nil {
		for _, e := range b.base.entries {
			if !b.deleted[e.path] && b.set[e.path] == nil {
				add(e, false)
			}
		}
	}
	for _, e := range b.set {
		add(e, true)
	}
	sortEntries(entries)
	return newIndex(entries)
}

// touched returns the paths that may differ between the tree and target. This includes paths that
// changed only temporarily while the volume was being read. For example, a directory may have been
// replaced by a file, which removed the directory's contents from the tree, or a link may have been
// replaced by a directory.
func (b *build) touched(target *index) map[string]bool {
	out := map[string]bool{"": true}
	for p := range b.files {
		for ; !out[p]; p = parentOf(p) {
			out[p] = true
		}
	}
	for p := range b.set {
		out[p] = true
	}
	replacedDir := "" // a directory that was temporarily a file
	for _, e := range target.entries {
		if replacedDir != "" && strings.HasPrefix(e.path, replacedDir+"/") {
			out[e.path] = true
		} else if e.isDir() && b.files[e.path] != nil {
			replacedDir = e.path
		}
	}
	return out
}

// applyIndex makes the tree match target. The file contents must already have been written.
func (b *build) applyIndex(target *index, touched map[string]bool) error {
	if err := b.tree.closeFile(); err != nil {
		return err
	}
	modifiedDirs := map[string]bool{} // directories whose mtime must be restored
	markParent := func(p string) { modifiedDirs[parentOf(p)] = true }
	if err := b.removeStale(target, markParent); err != nil {
		return err
	}
	var pending []*entry
	for _, e := range target.entries {
		if e.link != "" || !touched[e.path] {
			continue
		}
		if err := b.tree.create(e); err != nil {
			return err
		}
		markParent(e.path)
		pending = append(pending, e)
	}
	for _, e := range target.entries {
		if e.link == "" || !touched[e.path] && b.files[e.link] == nil {
			continue
		}
		if err := b.tree.link(e); err != nil {
			return err
		}
		markParent(e.path)
	}
	for _, e := range slices.Backward(pending) { // children before their directory
		if err := b.tree.setMetadata(e); err != nil {
			return err
		}
	}
	for _, e := range slices.Backward(target.entries) {
		if e.isDir() && modifiedDirs[e.path] {
			if err := b.tree.setTime(e); err != nil {
				return err
			}
		}
	}
	return nil
}

// removeStale removes deleted files, and files that existed only temporarily.
func (b *build) removeStale(target *index, markParent func(string)) error {
	stale := map[string]bool{}
	for p := range b.deleted {
		stale[p] = target.byPath[p] == nil
	}
	for p := range b.files {
		for ; target.byPath[p] == nil && !stale[p]; p = parentOf(p) { // the root always exists
			stale[p] = true
		}
	}
	for p, isStale := range stale {
		parent := parentOf(p)
		if !isStale || stale[parent] || !target.byPath[parent].isDir() {
			continue // removed with its directory
		}
		if err := b.tree.remove(p); err != nil {
			return err
		}
		markParent(p)
	}
	return nil
}

func parentOf(p string) string {
	if dir := path.Dir(p); dir != "." {
		return dir
	}
	return ""
}
