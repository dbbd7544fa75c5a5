package pathindex

import (
	"bytes"
	"io"
	"slices"
	"sort"
	"strings"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// Limits on the parts of an index, which are read into memory.
const (
	maxRoot = 256 << 20
	maxLeaf = 4 << 20 // fullLeaf and the longest path of a tar entry
)

// A File is an archive that is stored as blocks.
type File interface {
	// ReadRanges returns the concatenated ranges. The reader calls accept for each block, in order,
	// before it returns the block's data. It fails if accept returns false, or if the data does not
	// match the block's ID.
	ReadRanges(ranges []Range, accept func(blocks.Ref) bool) (io.ReadCloser, error)
}

// read returns ranges of a file, which must consist of exactly the given spans.
func read(file File, ranges []Range, spans []span) (io.ReadCloser, error) {
	var h spanHash
	return file.ReadRanges(ranges, func(ref blocks.Ref) bool {
		if len(spans) == 0 {
			return false
		}
		h.add(ref)
		if h.length < spans[0].length {
			return true
		}

		want := spans[0]
		spans = spans[1:]
		return h.take() == want
	})
}

func readAll(file File, ranges []Range, spans []span) ([]byte, error) {
	r, err := read(file, ranges, spans)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

// A Volume is the index of one volume. It is not safe for concurrent use.
type Volume struct {
	// Framed is the value that was passed to AddVolume.
	Framed bool

	file   File
	ranges []Range // of the file, which hold the volume's archive
	ends   []int64 // for each range, the offset of its end in the volume's archive
	leaves []*leaf
}

type leaf struct {
	span
	offset  int64 // in the file
	first   string
	covered Range   // its entries in the volume's archive
	entries []Entry // nil until the leaf is loaded
}

// An Entry locates the tar entry of one file.
type Entry struct {
	Path string

	span
	offset int64 // in the volume's archive
}

// Open reads the root of the index, and returns the volume of a claim. size and last are the file's
// size and last block; they must come from a trusted source. The error is ErrNoIndex if the file has
// no index.
func Open(file File, size int64, last blocks.Ref, claim string) (*Volume, error) {
	end := size - int64(last.Size)
	if end < 0 {
		return nil, ErrInvalid
	}
	var h spanHash
	h.add(last)
	footer, err := readAll(file, []Range{{Offset: end, Length: int64(last.Size)}}, []span{h.take()})
	if err != nil {
		return nil, err
	}
	footer, ok := bytes.CutPrefix(footer, []byte(magic))
	if !ok {
		return nil, ErrNoIndex
	}

	d := &decoder{rest: footer}
	leaves := Range{Length: d.number(end)}
	rootSpan := d.span(min(end-leaves.Length, maxRoot))
	if d.failed {
		return nil, ErrInvalid
	}
	leaves.Offset = end - rootSpan.length - leaves.Length

	root, err := readAll(file, []Range{{Offset: leaves.end(), Length: rootSpan.length}}, []span{rootSpan})
	if err != nil {
		return nil, err
	}
	v, err := parseRoot(root, leaves, claim)
	if err != nil {
		return nil, err
	}
	v.file = file
	return v, nil
}

// parseRoot returns the volume of a claim. leaves is the range of all leaves, which follows the
// archives.
func parseRoot(root []byte, leaves Range, claim string) (*Volume, error) {
	d := &decoder{rest: root}
	next := leaves.Offset
	for len(d.rest) > 0 {
		name := d.text()
		v := &Volume{Framed: d.number(1) == 1}

		var end, size int64
		for n := d.count(); n > 0 && !d.failed; n-- {
			r := Range{Offset: end + d.number(leaves.Offset-end)}
			r.Length = d.number(leaves.Offset - r.Offset)
			end = r.end()
			size += r.Length
			v.ranges = append(v.ranges, r)
			v.ends = append(v.ends, size)
		}

		offset := d.number(size)
		for n := d.count(); n > 0 && !d.failed; n-- {
			l := &leaf{offset: next, first: d.text()}
			l.covered = Range{Offset: offset, Length: d.number(size - offset)}
			l.span = d.span(min(leaves.end()-next, maxLeaf))
			if len(v.leaves) > 0 && Compare(v.leaves[len(v.leaves)-1].first, l.first) >= 0 {
				d.fail()
			}
			offset = l.covered.end()
			next += l.length
			v.leaves = append(v.leaves, l)
		}

		if name == claim && !d.failed && len(v.leaves) > 0 {
			return v, nil
		}
	}
	return nil, ErrInvalid
}

func (l *leaf) parse(data []byte) error {
	var entries []Entry
	d := &decoder{rest: data}
	offset := l.covered.Offset
	for len(d.rest) > 0 {
		e := Entry{Path: d.text(), offset: offset}
		e.span = d.span(l.covered.end() - offset)
		if len(entries) > 0 && Compare(entries[len(entries)-1].Path, e.Path) >= 0 {
			d.fail()
		}
		offset += e.length
		entries = append(entries, e)
	}

	if d.failed || len(entries) == 0 || entries[0].Path != l.first || offset != l.covered.end() {
		return ErrInvalid
	}
	l.entries = entries
	return nil
}

// load reads the leaves that are not in memory. They must be in order, and distinct.
func (v *Volume) load(leaves []*leaf) error {
	var (
		missing []*leaf
		ranges  []Range
		spans   []span
	)
	for _, l := range leaves {
		if l.entries == nil {
			missing = append(missing, l)
			ranges = appendRange(ranges, Range{Offset: l.offset, Length: l.length})
			spans = append(spans, l.span)
		}
	}
	if len(missing) == 0 {
		return nil
	}

	data, err := readAll(v.file, ranges, spans)
	if err != nil {
		return err
	}
	for _, l := range missing {
		if err := l.parse(data[:l.length]); err != nil {
			return err
		}
		data = data[l.length:]
	}
	return nil
}

// leafOf returns the number of the leaf that has a path, or that would have it.
func (v *Volume) leafOf(path string) int {
	after := sort.Search(len(v.leaves), func(i int) bool { return Compare(v.leaves[i].first, path) > 0 })
	return max(after-1, 0)
}

func (l *leaf) search(path string) (int, bool) {
	return slices.BinarySearchFunc(l.entries, path, func(e Entry, path string) int { return Compare(e.Path, path) })
}

// pastTree returns the smallest path that follows a directory and its contents. No name has a NUL.
func pastTree(dir string) string { return dir + "\x00" }

// Tree returns the entries of a path and of everything below it, in order.
func (v *Volume) Tree(path string) ([]Entry, error) {
	leaves := v.leaves
	if path != "" {
		leaves = leaves[v.leafOf(path) : v.leafOf(pastTree(path))+1]
	}
	if err := v.load(leaves); err != nil {
		return nil, err
	}

	var entries []Entry
	for _, l := range leaves {
		for _, e := range l.entries {
			if Within(e.Path, path) {
				entries = append(entries, e)
			}
		}
	}
	return entries, nil
}

// Find returns the entries of those paths that exist, in order.
func (v *Volume) Find(paths []string) ([]Entry, error) {
	paths = slices.Compact(slices.SortedFunc(slices.Values(paths), Compare))
	leaves := make([]*leaf, len(paths))
	for i, path := range paths {
		leaves[i] = v.leaves[v.leafOf(path)]
	}
	if err := v.load(slices.Compact(slices.Clone(leaves))); err != nil {
		return nil, err
	}

	var entries []Entry
	for i, path := range paths {
		if at, ok := leaves[i].search(path); ok {
			entries = append(entries, leaves[i].entries[at])
		}
	}
	return entries, nil
}

// Names returns the first names in a directory, at most limit. It skips the leaves that have only
// the contents of subdirectories.
func (v *Volume) Names(dir string, limit int) ([]string, error) {
	var names []string
	prefix := strings.TrimPrefix(dir+"/", "/")
	for from := prefix + "\x00"; len(names) < limit; {
		path, ok, err := v.next(from)
		if err != nil {
			return nil, err
		}
		if !ok || !Within(path, dir) {
			break
		}

		name, _, _ := strings.Cut(strings.TrimPrefix(path, prefix), "/")
		names = append(names, name)
		from = pastTree(prefix + name)
	}
	return names, nil
}

// next returns the first path that does not precede from.
func (v *Volume) next(from string) (path string, ok bool, err error) {
	i := v.leafOf(from)
	if err := v.load(v.leaves[i : i+1]); err != nil {
		return "", false, err
	}

	if at, _ := v.leaves[i].search(from); at < len(v.leaves[i].entries) {
		return v.leaves[i].entries[at].Path, true, nil
	}
	if i+1 < len(v.leaves) {
		return v.leaves[i+1].first, true, nil
	}
	return "", false, nil
}

// Read returns the concatenated tar entries. The data is verified only when the reader has returned
// EOF.
func (v *Volume) Read(entries []Entry) (io.ReadCloser, error) {
	var ranges []Range
	spans := make([]span, len(entries))
	for i, e := range entries {
		spans[i] = e.span
		for offset, end := e.offset, e.offset+e.length; offset < end; {
			at := sort.Search(len(v.ends), func(at int) bool { return v.ends[at] > offset })
			rest := v.ends[at] - offset
			r := Range{Offset: v.ranges[at].end() - rest, Length: min(rest, end-offset)}
			ranges = appendRange(ranges, r)
			offset += r.Length
		}
	}
	return read(v.file, ranges, spans)
}
