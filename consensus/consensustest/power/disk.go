package power

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
)

const sector = 512 // unit of atomic writes, in bytes

// Disk models a directory tree with both its synced and its unsynced changes.
type Disk struct {
	root *node
	seq  int // number of the latest change
}

// node is a file or a directory.
type node struct {
	dir bool

	names, durableNames map[string]*node // directory entries
	renamed             []dirChange      // unsynced, oldest first

	size    int64 // file size as the process sees it
	durable []byte
	written []write // unsynced, oldest first
}

// dirChange is an atomic change to a directory. A nil node removes the name.
type dirChange struct {
	seq   int
	names map[string]*node
}

// write stores data at an offset. If data is nil, it sets the file size to off.
type write struct {
	seq      int
	off      int64
	data     []byte
	truncate bool // the file may shrink
}

func newDir() *node {
	return &node{dir: true, names: make(map[string]*node), durableNames: make(map[string]*node)}
}

// find returns the node at a path relative to the root, or nil.
func (d *Disk) find(path string) *node {
	n := d.root
	for _, name := range strings.Split(path, "/") {
		if name == "." || name == "" {
			continue
		}
		if n == nil || !n.dir {
			return nil
		}
		n = n.names[name]
	}
	return n
}

// rename atomically changes entries of one directory.
func (d *Disk) rename(dir string, names map[string]*node) error {
	n := d.find(dir)
	if n == nil || !n.dir {
		return fmt.Errorf("unknown directory %q", dir)
	}
	d.seq++
	n.renamed = append(n.renamed, dirChange{d.seq, names})
	apply(n.names, names)
	return nil
}

func apply(to, changes map[string]*node) {
	for name, n := range changes {
		if n == nil {
			delete(to, name)
		} else {
			to[name] = n
		}
	}
}

func (d *Disk) write(n *node, off int64, data []byte) {
	d.seq++
	n.written = append(n.written, write{seq: d.seq, off: off, data: data})
	n.size = max(n.size, off+int64(len(data)))
}

func (d *Disk) resize(n *node, size int64, truncate bool) {
	d.seq++
	n.written = append(n.written, write{seq: d.seq, off: size, truncate: truncate})
	if truncate || size > n.size {
		n.size = size
	}
}

// sync makes n's changes durable up to and including seq, the latest change when the sync began.
func (n *node) sync(seq int) {
	for len(n.renamed) > 0 && n.renamed[0].seq <= seq {
		apply(n.durableNames, n.renamed[0].names)
		n.renamed = n.renamed[1:]
	}
	for len(n.written) > 0 && n.written[0].seq <= seq {
		n.durable = n.written[0].applyTo(n.durable, nil)
		n.written = n.written[1:]
	}
}

// applyTo returns content with the write applied. If keep is not nil, it decides which sectors
// reach the disk.
func (w write) applyTo(content []byte, keep func() bool) []byte {
	if keep == nil {
		keep = func() bool { return true }
	}
	if w.data == nil {
		switch size := int(w.off); {
		case !keep():
		case size > len(content):
			content = append(content, make([]byte, size-len(content))...)
		case w.truncate:
			content = content[:size:size]
		}
		return content
	}
	for from := 0; from < len(w.data); {
		at := int(w.off) + from
		end := min(len(w.data), from+sector-at%sector)
		if keep() {
			if missing := at + end - from - len(content); missing > 0 {
				content = append(content, make([]byte, missing)...)
			}
			copy(content[at:], w.data[from:end])
		}
		from = end
	}
	return content
}

// Lost creates dir and writes to it the state in which all unsynced changes were lost.
func (d *Disk) Lost(dir string) error {
	return d.root.put(dir, func(int) int { return 0 }, func() func() bool { return func() bool { return false } })
}

// Kept writes to dir the state in which all changes reached the disk.
func (d *Disk) Kept(dir string) error {
	return d.root.put(dir, func(n int) int { return n }, func() func() bool { return nil })
}

// Torn writes to dir a state in which a random subset of the unsynced changes reached the disk.
func (d *Disk) Torn(dir string, rng *rand.Rand) error {
	// Choose a separate probability for each write. If all sectors shared one probability, a large
	// write would almost never survive intact.
	each := func() func() bool {
		share := []float64{0, 0.1, 0.5, 0.9, 1}[rng.IntN(5)]
		return func() bool { return rng.Float64() < share }
	}
	return d.root.put(dir, func(n int) int { return rng.IntN(n + 1) }, each)
}

// put writes n to path. The renames function chooses how many of a directory's unsynced changes
// survive. The each function is called once per unsynced write, and returns a function that chooses
// which sectors of that write survive.
func (n *node) put(path string, renames func(total int) int, each func() func() bool) error {
	if !n.dir {
		content := append([]byte(nil), n.durable...)
		for _, w := range n.written {
			content = w.applyTo(content, each())
		}
		return writeSparse(path, content)
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	names := maps.Clone(n.durableNames)
	for _, change := range n.renamed[:renames(len(n.renamed))] {
		apply(names, change.names)
	}
	for _, name := range sorted(names) {
		if err := names[name].put(filepath.Join(path, name), renames, each); err != nil {
			return err
		}
	}
	return nil
}

// writeSparse writes a file with a hole in place of its trailing zeros, because log segments are
// preallocated.
func writeSparse(path string, content []byte) error {
	end := len(content)
	for end >= len(zeros) && bytes.Equal(content[end-len(zeros):end], zeros[:]) {
		end -= len(zeros)
	}
	if err := os.WriteFile(path, content[:end], 0o600); err != nil || end == len(content) {
		return err
	}
	return os.Truncate(path, int64(len(content)))
}

var zeros [4096]byte
