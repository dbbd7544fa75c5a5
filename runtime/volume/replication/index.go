package replication

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/atomicfile"
)

// An index is what a tree holds: for each file, in the order of a walk, what a copy must have
// of it, and how the file looked when that was read. The same tree has the same digest on
// every machine.
type index struct {
	entries []*entry
	at      map[string]*entry // by path
	sum     *digest           // once it was asked for
}

type digest [sha256.Size]byte

// An entry is one name in a tree.
type entry struct {
	path    string // from the top, which is ""
	mode    uint32 // as stat has it, with the type
	uid     uint32
	gid     uint32
	mtime   moment
	size    int64   // of a regular file
	device  uint64  // of a device
	target  string  // of a symlink
	xattrs  string  // names and values, encoded
	link    string  // the first name of the same file, if this is another one. The rest is unset then.
	blocks  []sum   // of a regular file
	seen    stamp   // on this machine
	trusted bool    // a file with the same stamp has not changed
	dropped attrSet // the xattrs that this node's file system could not store
}

type moment struct {
	sec  int64
	nsec uint32
}

// A stamp is by what an unchanged file is known.
type stamp struct {
	inode uint64
	ctime moment
	mtime moment
	size  int64
}

// A sum is that of one block; the zero value is that of zeros only.
type sum [16]byte

var zeros [maxBlock]byte

func sumOf(block []byte) sum {
	if allZero(block) {
		return sum{}
	}
	return xxh3.Hash128(block).Bytes()
}

func allZero(b []byte) bool {
	for len(b) > 0 {
		n := min(len(b), len(zeros))
		if b[0] != 0 || string(b[:n]) != string(zeros[:n]) {
			return false
		}
		b = b[n:]
	}
	return true
}

const (
	minBlock = 16 << 10
	maxBlock = 1 << 20
	mostSums = 2 << 20 // of one file: up to 32 GiB it has blocks of 16 KiB
	mostSize = mostSums * maxBlock
)

// blockOf is the size of the blocks of a file of a size.
func blockOf(size int64) int64 {
	block := int64(minBlock)
	for block < maxBlock && size > block*mostSums {
		block *= 2
	}
	return block
}

func blocksIn(size int64) int64 { return (size + blockOf(size) - 1) / blockOf(size) }

func (e *entry) kind() uint32  { return e.mode & unix.S_IFMT }
func (e *entry) regular() bool { return e != nil && e.kind() == unix.S_IFREG && e.link == "" }
func (e *entry) folder() bool  { return e != nil && e.kind() == unix.S_IFDIR }

// sameContent tells whether two files hold the same.
func (e *entry) sameContent(o *entry) bool {
	return e == o || e.regular() && o.regular() && e.size == o.size && slices.Equal(e.blocks, o.blocks)
}

// same tells whether a copy that has one has the other.
func (e *entry) same(o *entry) bool {
	if e == o {
		return true
	}
	if e == nil || o == nil || e.link != o.link || e.kind() != o.kind() {
		return false
	}
	return e.link != "" || e.mode == o.mode && e.uid == o.uid && e.gid == o.gid && e.mtime == o.mtime && e.size == o.size &&
		e.device == o.device && e.target == o.target && e.xattrs == o.xattrs && slices.Equal(e.blocks, o.blocks)
}

func newIndex(entries []*entry) *index {
	x := &index{entries: entries, at: make(map[string]*entry, len(entries))}
	for _, e := range entries {
		x.at[e.path] = e
	}
	return x
}

// get returns the entry of a path, nil if there is none. It may be called of a nil index.
func (x *index) get(path string) *entry {
	if x == nil {
		return nil
	}
	return x.at[path]
}

// size returns the bytes of all files, and how many entries there are.
func (x *index) size() (bytes, files int64) {
	for _, e := range x.entries {
		bytes += e.size
	}
	return bytes, int64(len(x.entries))
}

// digest is the same for all trees that hold the same.
func (x *index) digest() digest {
	if x.sum == nil {
		h := sha256.New()
		buf := make([]byte, 0, 64<<10)
		for _, e := range x.entries {
			if buf = e.appendTo(buf, true); len(buf) > 32<<10 {
				h.Write(buf)
				buf = buf[:0]
			}
		}
		h.Write(buf)
		x.sum = (*digest)(h.Sum(nil))
	}
	return *x.sum
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendMoment(b []byte, m moment) []byte {
	return binary.AppendUvarint(binary.AppendVarint(b, m.sec), uint64(m.nsec))
}

// appendTo encodes what a copy must have of the file, with the sums of its blocks or without.
func (e *entry) appendTo(b []byte, blocks bool) []byte {
	b = appendString(b, e.path)
	b = binary.AppendUvarint(b, uint64(e.mode))
	b = appendString(b, e.link)
	if e.link != "" {
		return b
	}
	b = binary.AppendUvarint(b, uint64(e.uid))
	b = binary.AppendUvarint(b, uint64(e.gid))
	b = appendMoment(b, e.mtime)
	b = appendString(b, e.xattrs)
	switch e.kind() {
	case unix.S_IFREG:
		b = binary.AppendUvarint(b, uint64(e.size)) //nolint:gosec // no file's size is negative
		if !blocks {
			break
		}
		for i := range e.blocks {
			b = append(b, e.blocks[i][:]...)
		}
	case unix.S_IFLNK:
		b = appendString(b, e.target)
	case unix.S_IFCHR, unix.S_IFBLK:
		b = binary.AppendUvarint(b, e.device)
	}
	return b
}

// A parser reads what the functions above have written. It remembers that it failed.
type parser struct {
	b      []byte
	failed bool
}

var errMalformed = errors.New("the index is damaged")

func (p *parser) uvarint() uint64 {
	v, n := binary.Uvarint(p.b)
	return p.took(v, n)
}

func (p *parser) took(v uint64, n int) uint64 {
	if n <= 0 {
		p.b, p.failed = nil, true
		return 0
	}
	p.b = p.b[n:]
	return v
}

func (p *parser) bytes(n uint64) []byte {
	if n > uint64(len(p.b)) {
		p.b, p.failed = nil, true
		return nil
	}
	out := p.b[:n]
	p.b = p.b[n:]
	return out
}

func (p *parser) string() string { return string(p.bytes(p.uvarint())) }

func (p *parser) moment() moment {
	sec, n := binary.Varint(p.b)
	p.took(0, n)
	return moment{sec: sec, nsec: uint32(p.uvarint())} //nolint:gosec // below a billion, or damaged
}

// entry reads what appendTo has written.
func (p *parser) entry(blocks bool) *entry {
	e := &entry{path: p.string(), mode: uint32(p.uvarint()), link: p.string()} //nolint:gosec // as it was written
	if e.link != "" {
		return e
	}
	e.uid, e.gid = uint32(p.uvarint()), uint32(p.uvarint()) //nolint:gosec // as they were written
	e.mtime, e.xattrs = p.moment(), p.string()
	switch e.kind() {
	case unix.S_IFREG:
		e.size = int64(p.uvarint()) //nolint:gosec // checked below
		if e.size < 0 || e.size > mostSize {
			p.failed = true
			return e
		}
		if blocks {
			n := uint64(blocksIn(e.size)) //nolint:gosec // not negative
			raw := p.bytes(n * uint64(len(sum{})))
			e.blocks = make([]sum, len(raw)/len(sum{}))
			for i := range e.blocks {
				copy(e.blocks[i][:], raw[i*len(sum{}):])
			}
		}
	case unix.S_IFLNK:
		e.target = p.string()
	case unix.S_IFCHR, unix.S_IFBLK:
		e.device = p.uvarint()
	}
	return e
}

// The file of an index begins with this, and ends with a sum of all before.
const indexMagic = "skein volume index 1\n"

// The last number of a stored entry has these flags, and entry.dropped above them. Older builds
// trust an entry only if the number is 1.
const (
	flagTrusted       = 1
	flagTrustedCoarse = 2 // older builds set flagTrusted on racily clean stamps of whole seconds
	flagBits          = 2
)

func (e *entry) trustedFlag() uint64 {
	if e.seen.ctime.coarse() {
		return flagTrustedCoarse
	}
	return flagTrusted
}

// load reads the index that save wrote. Where there is none, or it is damaged, it is nil: what
// a tree holds can always be read again.
func load(path string) (*index, error) {
	body, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil //nolint:nilnil // as said
	}
	if err != nil {
		return nil, err
	}
	tail := len(body) - len(sum{})
	if tail < len(indexMagic) || string(body[:len(indexMagic)]) != indexMagic || xxh3.Hash128(body[:tail]).Bytes() != [16]byte(body[tail:]) {
		return nil, nil //nolint:nilnil // as said
	}
	p := &parser{b: body[len(indexMagic):tail]}
	known := clock{boot: p.string(), at: int64(p.uvarint())}.lasts() //nolint:gosec // as it was written
	var sum digest
	copy(sum[:], p.bytes(uint64(len(sum))))
	entries := make([]*entry, 0, min(p.uvarint(), uint64(len(body))))
	for len(p.b) > 0 {
		e := p.entry(true)
		e.seen = stamp{inode: p.uvarint(), ctime: p.moment(), mtime: p.moment(), size: int64(p.uvarint())} //nolint:gosec // as it was written
		flags := p.uvarint()
		e.trusted, e.dropped = known && flags&e.trustedFlag() != 0, attrSet(flags>>flagBits)
		entries = append(entries, e)
	}
	if p.failed {
		return nil, nil //nolint:nilnil // as said
	}
	x := newIndex(entries)
	x.sum = &sum
	return x, nil
}

// save writes an index so that load finds all of it or nothing.
func (x *index) save(path string, promise atomicfile.Promise) error {
	now := readClock()
	b := appendString([]byte(indexMagic), now.boot)
	b = binary.AppendUvarint(b, uint64(now.at)) //nolint:gosec // read back as it is
	sum := x.digest()
	b = append(b, sum[:]...)
	b = binary.AppendUvarint(b, uint64(len(x.entries)))
	for _, e := range x.entries {
		b = e.appendTo(b, true)
		b = binary.AppendUvarint(b, e.seen.inode)
		b = appendMoment(appendMoment(b, e.seen.ctime), e.seen.mtime)
		b = binary.AppendUvarint(b, uint64(e.seen.size)) //nolint:gosec // not negative
		flags := uint64(e.dropped) << flagBits
		if e.trusted {
			flags |= e.trustedFlag()
		}
		b = binary.AppendUvarint(b, flags)
	}
	all := xxh3.Hash128(b).Bytes()
	b = append(b, all[:]...)
	if promise == atomicfile.Synced {
		return atomicfile.Write(path, b)
	}
	return atomicfile.WriteUnsynced(path, b)
}

// A clock is the wall clock of one boot. After another boot, or when it was set, files may have
// changed and bear the same times as before.
type clock struct {
	boot string
	at   int64 // when the machine was started, by that clock, in ns
}

func readClock() clock {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	var wall, since unix.Timespec
	if err != nil || unix.ClockGettime(unix.CLOCK_REALTIME, &wall) != nil || unix.ClockGettime(unix.CLOCK_BOOTTIME, &since) != nil {
		return clock{}
	}
	return clock{boot: string(boot), at: wall.Nano() - since.Nano()}
}

// lasts tells whether it is the same clock still.
func (c clock) lasts() bool {
	const step = 10_000_000 // ns; less is how long it takes to read two clocks
	now := readClock()
	return c.boot != "" && c.boot == now.boot && c.at-now.at < step && now.at-c.at < step
}

// clean tells whether a path is one of an index: below the top, without detours.
func clean(p string) bool {
	return p == "" || path.Clean(p) == p && p[0] != '/' && p != "." && p != ".." && !strings.HasPrefix(p, "../")
}
