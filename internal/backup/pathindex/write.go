package pathindex

import (
	"hash/crc32"
	"slices"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

const (
	// entriesPerLeaf is the average number of entries in a leaf.
	entriesPerLeaf = 128
	// fullLeaf is the size at which a leaf ends regardless of its paths.
	fullLeaf = 64 << 10
)

// A Marker is a blocks.Writer that records where the entries of a volume's files start.
type Marker interface {
	// BeginEntry reports that the next blocks are the tar entry of a file. path is relative to the
	// volume's root. A volume has an index only if its paths ascend in the order of Compare.
	BeginEntry(path string)
	// EndEntries reports that the last entry is complete.
	EndEntries()
}

// BeginEntry calls the method of w, if w is a Marker.
func BeginEntry(w blocks.Writer, path string) {
	if m, ok := w.(Marker); ok {
		m.BeginEntry(path)
	}
}

// EndEntries calls the method of w, if w is a Marker.
func EndEntries(w blocks.Writer) {
	if m, ok := w.(Marker); ok {
		m.EndEntries()
	}
}

// A Writer passes an archive to a blocks.Writer, and then appends its index.
type Writer struct {
	blocks.Writer // the file

	size    int64 // of the appended blocks
	volumes []*VolumeWriter
	err     error // the first failure to store a leaf
}

// NewWriter returns a Writer for the empty file.
func NewWriter(file blocks.Writer) *Writer { return &Writer{Writer: file} }

// Append implements blocks.Writer.
func (w *Writer) Append(id blocks.ID, size int) error {
	if w.err != nil {
		return w.err
	}
	w.size += int64(size)
	return w.Writer.Append(id, size)
}

// put stores a leaf or the root without appending it.
func (w *Writer) put(data []byte) (refs []blocks.Ref, s span) {
	var h spanHash
	for block := range slices.Chunk(data, 2*fullLeaf) {
		ref := blocks.Ref{Size: len(block)}
		if w.err == nil {
			ref.ID, w.err = w.Put(block)
		}
		h.add(ref)
		refs = append(refs, ref)
	}
	return refs, h.take()
}

// Finish appends the index. It appends nothing unless every volume has marked its entries.
func (w *Writer) Finish() error {
	var (
		root []byte
		refs []blocks.Ref
	)
	for _, v := range w.volumes {
		if !v.ended || v.unordered || v.leaves == 0 {
			return w.err
		}
		root = v.appendTo(root)
		refs = append(refs, v.leafRefs...)
	}
	rootRefs, rootSpan := w.put(root)

	start := w.size
	for _, ref := range append(refs, rootRefs...) {
		if err := w.Append(ref.ID, ref.Size); err != nil {
			return err
		}
	}

	footer := appendNumber([]byte(magic), w.size-start-rootSpan.length)
	footer = rootSpan.appendTo(footer)
	padding := -(w.size + int64(len(footer))) & (alignment - 1)
	return blocks.Write(w, append(footer, make([]byte, padding)...))
}

// A VolumeWriter indexes the archive of one volume. Its blocks must pass through the result of
// Marker, and then through that of Locator. The code in between may split the archive and add blocks
// of its own to the file.
type VolumeWriter struct {
	file   *Writer
	claim  string
	framed bool
	ranges []Range // of the file, which hold the volume's archive

	begun, ended bool
	unordered    bool
	start        int64 // the offset of the first entry in the volume's archive

	path  string // of the current entry
	entry spanHash

	leaf    []byte // the current one
	first   string // its first path
	covered int64  // the length of its entries

	leaves   int64
	listed   []byte // their part of the root
	leafRefs []blocks.Ref
}

// AddVolume starts the index of a claim's archive. framed is returned to readers.
func (w *Writer) AddVolume(claim string, framed bool) *VolumeWriter {
	v := &VolumeWriter{file: w, claim: claim, framed: framed}
	w.volumes = append(w.volumes, v)
	return v
}

// Locator returns the Writer that appends the volume's blocks to the file.
func (v *VolumeWriter) Locator() blocks.Writer { return locator{v.file, v} }

type locator struct {
	*Writer
	volume *VolumeWriter
}

func (l locator) Append(id blocks.ID, size int) error {
	l.volume.ranges = appendRange(l.volume.ranges, Range{Offset: l.size, Length: int64(size)})
	return l.Writer.Append(id, size)
}

// Marker returns a Writer that implements Marker, and passes its blocks to next.
func (v *VolumeWriter) Marker(next blocks.Writer) blocks.Writer { return marker{next, v} }

type marker struct {
	blocks.Writer
	volume *VolumeWriter
}

func (m marker) Append(id blocks.ID, size int) error {
	switch v := m.volume; {
	case !v.begun:
		v.start += int64(size)
	case !v.ended:
		v.entry.add(blocks.Ref{ID: id, Size: size})
	}
	return m.Writer.Append(id, size)
}

func (m marker) BeginEntry(path string) {
	v := m.volume
	if v.begun && Compare(v.path, path) >= 0 {
		v.unordered = true
	}
	v.endEntry()
	v.begun = true
	v.path = path
}

func (m marker) EndEntries() {
	m.volume.endEntry()
	m.volume.endLeaf()
	m.volume.ended = true
}

func (v *VolumeWriter) endEntry() {
	entry := v.entry.take()
	if entry.length == 0 {
		return
	}

	if len(v.leaf) == 0 {
		v.first = v.path
	}
	v.leaf = entry.appendTo(appendText(v.leaf, v.path))
	v.covered += entry.length

	if len(v.leaf) >= fullLeaf || crc32.ChecksumIEEE([]byte(v.path))%entriesPerLeaf == 0 {
		v.endLeaf()
	}
}

// endLeaf stores the current leaf at once, so that the index is never in memory as a whole.
func (v *VolumeWriter) endLeaf() {
	if len(v.leaf) == 0 {
		return
	}

	refs, leaf := v.file.put(v.leaf)
	v.leafRefs = append(v.leafRefs, refs...)
	v.listed = appendText(v.listed, v.first)
	v.listed = appendNumber(v.listed, v.covered)
	v.listed = leaf.appendTo(v.listed)
	v.leaves++

	v.leaf = v.leaf[:0]
	v.covered = 0
}

// appendTo encodes the volume's part of the root.
func (v *VolumeWriter) appendTo(b []byte) []byte {
	var framed int64
	if v.framed {
		framed = 1
	}
	b = appendText(b, v.claim)
	b = appendNumber(b, framed)

	b = appendNumber(b, int64(len(v.ranges)))
	var end int64
	for _, r := range v.ranges {
		b = appendNumber(b, r.Offset-end)
		b = appendNumber(b, r.Length)
		end = r.end()
	}

	b = appendNumber(b, v.start)
	b = appendNumber(b, v.leaves)
	return append(b, v.listed...)
}
