// Package pathindex locates the files of a volume in an archive that is stored as blocks, so that a
// path can be read and verified without the rest of the archive.
//
// The index follows the end-of-archive marker, where tar readers ignore it. It consists of blocks
// like everything else, so it is stored, shared between backups and collected like them:
//
//	leaves   for each file: its path, and the length and checksum of its tar entry
//	root     for each volume: where its archive is stored, and the first path, length and
//	         checksum of each leaf
//	footer   the lengths of the leaves and the root, and the root's checksum; the last block
//
// Leaves hold lengths instead of offsets, and a path decides whether it ends a leaf. A change to one
// file therefore changes one leaf. The checksums form a tree, so a reader that trusts the ID of the
// last block can trust everything else.
package pathindex

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash"
	"strings"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

const (
	// magic starts the footer. A reader ignores an index with another version.
	magic = "skein path index 1\n"
	// alignment is the tar block size. GNU tar rejects a file that ends in a partial block.
	alignment = 512
)

var (
	// ErrNoIndex reports an archive without an index that this build can read.
	ErrNoIndex = errors.New("the archive has no index")
	// ErrInvalid reports a malformed index.
	ErrInvalid = errors.New("the index of the files is invalid")
)

// A sum is the start of the SHA-256 of a sequence of encoded blocks.Refs. Eight bytes suffice,
// because IDs are keyed: without the key, an attacker cannot search for blocks that match.
type sum [8]byte

// A span describes a sequence of whole blocks.
type span struct {
	length int64
	sum    sum
}

func (s span) appendTo(b []byte) []byte { return append(appendNumber(b, s.length), s.sum[:]...) }

// A spanHash computes a span. The zero value is ready to use.
type spanHash struct {
	hash   hash.Hash
	length int64
	buf    [sha256.Size]byte
}

func (h *spanHash) add(ref blocks.Ref) {
	if h.hash == nil {
		h.hash = sha256.New()
	}
	h.hash.Write(ref.AppendTo(h.buf[:0]))
	h.length += int64(ref.Size)
}

// take returns the span of the blocks that were added, and resets h.
func (h *spanHash) take() span {
	if h.length == 0 {
		return span{}
	}

	s := span{length: h.length, sum: sum(h.hash.Sum(h.buf[:0]))}
	h.hash.Reset()
	h.length = 0
	return s
}

// A Range is a part of the archive that consists of whole blocks.
type Range struct{ Offset, Length int64 }

func (r Range) end() int64 { return r.Offset + r.Length }

// appendRange extends the last range if r continues it.
func appendRange(ranges []Range, r Range) []Range {
	if n := len(ranges) - 1; n >= 0 && ranges[n].end() == r.Offset {
		ranges[n].Length += r.Length
		return ranges
	}
	return append(ranges, r)
}

// Compare orders paths as a walk of sorted directories does: the contents of a directory follow it
// directly. The root of a volume is "".
func Compare(a, b string) int {
	for i := range min(len(a), len(b)) {
		switch {
		case a[i] == b[i]:
		case a[i] == '/':
			return -1
		case b[i] == '/':
			return 1
		default:
			return cmp.Compare(a[i], b[i])
		}
	}
	return cmp.Compare(len(a), len(b))
}

// Within reports whether path is dir or is below it.
func Within(path, dir string) bool {
	rest, ok := strings.CutPrefix(path, dir)
	return ok && (dir == "" || rest == "" || rest[0] == '/')
}

func appendNumber(b []byte, n int64) []byte { return binary.AppendUvarint(b, uint64(n)) }

func appendText(b []byte, s string) []byte { return append(appendNumber(b, int64(len(s))), s...) }

// A decoder reads the fields of an index. After a failure, it returns zero values.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) fail() {
	d.failed = true
	d.rest = nil
}

// number reads a number between 0 and limit.
func (d *decoder) number(limit int64) int64 {
	value, n := binary.Uvarint(d.rest)
	if n <= 0 || limit < 0 || value > uint64(limit) {
		d.fail()
		return 0
	}
	d.rest = d.rest[n:]
	return int64(value)
}

// count reads the number of the items that follow.
func (d *decoder) count() int64 { return d.number(int64(len(d.rest)) - 1) }

func (d *decoder) bytes(n int64) []byte {
	if n > int64(len(d.rest)) {
		d.fail()
		return nil
	}
	b := d.rest[:n]
	d.rest = d.rest[n:]
	return b
}

func (d *decoder) text() string { return string(d.bytes(d.count())) }

// span reads a span of 1 to limit bytes.
func (d *decoder) span(limit int64) span {
	s := span{length: d.number(limit)}
	copy(s.sum[:], d.bytes(int64(len(s.sum))))
	if s.length == 0 {
		d.fail()
	}
	return s
}
