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

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// index describes a tree. For each file, in walk order, it holds the replicated metadata, the block
// sums, and the file's stamp at the time it was read. Equal trees have the same digest on every
// node.
type index struct {
	entries []*entry
	byPath  map[string]*entry
	sum     *digest // cached by digest
}

type digest [sha256.Size]byte

// entry is one path in a tree.
type entry struct {
	path    string // relative to the root, which is ""
	mode    uint32 // st_mode, including the file type
	uid     uint32
	gid     uint32
	mtime   timestamp
	size    int64   // size of a regular file
	device  uint64  // device number of a device file
	target  string  // symlink target
	xattrs  string  // encoded names and values
	link    string  // for an additional hard link, the file's first path; other metadata is unset
	blocks  []sum   // hash of each block of a regular file
	seen    stamp   // local to this node
	trusted bool    // an unchanged stamp proves that the file is unchanged
	dropped attrSet // the xattrs that this node's file system could not store
}

type timestamp struct {
	sec  int64
	nsec uint32
}

// stamp is the stat data used to detect changes to a file.
type stamp struct {
	inode uint64
	ctime timestamp
	mtime timestamp
	size  int64
}

// sum is the hash of one block. The zero value denotes a block of zeros.
type sum [16]byte

var zeros [maxBlock]byte

func blockSum(block []byte) sum {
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
	minBlock    = 16 << 10
	maxBlock    = 1 << 20
	maxBlocks   = 2 << 20 // per file; files up to 32 GiB use 16 KiB blocks
	maxFileSize = maxBlocks * maxBlock
)

// blockSize returns the block size for a file of the given size.
func blockSize(size int64) int64 {
	block := int64(minBlock)
	for block < maxBlock && size > block*maxBlocks {
		block *= 2
	}
	return block
}

func numBlocks(size int64) int64 { return (size + blockSize(size) - 1) / blockSize(size) }

func (e *entry) kind() uint32  { return e.mode & unix.S_IFMT }
func (e *entry) regular() bool { return e != nil && e.kind() == unix.S_IFREG && e.link == "" }
func (e *entry) isDir() bool   { return e != nil && e.kind() == unix.S_IFDIR }

// sameContent reports whether two entries have the same content.
func (e *entry) sameContent(o *entry) bool {
	return e == o || e.regular() && o.regular() && e.size == o.size && slices.Equal(e.blocks, o.blocks)
}

// same reports whether two entries have the same content and replicated metadata.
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
	x := &index{entries: entries, byPath: make(map[string]*entry, len(entries))}
	for _, e := range entries {
		x.byPath[e.path] = e
	}
	return x
}

// get returns the entry for path, or nil. The index may be nil.
func (x *index) get(path string) *entry {
	if x == nil {
		return nil
	}
	return x.byPath[path]
}

// size returns the total size of the files and the number of entries.
func (x *index) size() (bytes, files int64) {
	for _, e := range x.entries {
		bytes += e.size
	}
	return bytes, int64(len(x.entries))
}

// digest returns a hash that is equal for equal trees.
func (x *index) digest() digest {
	if x.sum == nil {
		h := sha256.New()
		buf := make([]byte, 0, 64<<10)
		for _, e := range x.entries {
			buf = e.appendTo(buf, true)
			if len(buf) > 32<<10 {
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

func appendTimestamp(b []byte, m timestamp) []byte {
	return binary.AppendUvarint(binary.AppendVarint(b, m.sec), uint64(m.nsec))
}

// appendTo encodes the replicated metadata of e, and its block sums if blocks is set.
func (e *entry) appendTo(b []byte, blocks bool) []byte {
	b = appendString(b, e.path)
	b = binary.AppendUvarint(b, uint64(e.mode))
	b = appendString(b, e.link)
	if e.link != "" {
		return b
	}
	b = binary.AppendUvarint(b, uint64(e.uid))
	b = binary.AppendUvarint(b, uint64(e.gid))
	b = appendTimestamp(b, e.mtime)
	b = appendString(b, e.xattrs)
	switch e.kind() {
	case unix.S_IFREG:
		b = binary.AppendUvarint(b, uint64(e.size))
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

// parser decodes what the functions above encode. Failure is sticky.
type parser struct {
	b      []byte
	failed bool
}

var errMalformed = errors.New("the index is corrupt")

func (p *parser) uvarint() uint64 {
	v, n := binary.Uvarint(p.b)
	return p.advance(v, n)
}

func (p *parser) advance(v uint64, n int) uint64 {
	if n <= 0 {
		p.b = nil
		p.failed = true
		return 0
	}
	p.b = p.b[n:]
	return v
}

func (p *parser) bytes(n uint64) []byte {
	if n > uint64(len(p.b)) {
		p.b = nil
		p.failed = true
		return nil
	}
	out := p.b[:n]
	p.b = p.b[n:]
	return out
}

func (p *parser) string() string { return string(p.bytes(p.uvarint())) }

func (p *parser) timestamp() timestamp {
	sec, n := binary.Varint(p.b)
	p.advance(0, n)
	return timestamp{sec: sec, nsec: uint32(p.uvarint())}
}

// entry decodes the output of appendTo.
func (p *parser) entry(blocks bool) *entry {
	e := &entry{path: p.string(), mode: uint32(p.uvarint()), link: p.string()}
	if e.link != "" {
		return e
	}
	e.uid = uint32(p.uvarint())
	e.gid = uint32(p.uvarint())
	e.mtime = p.timestamp()
	e.xattrs = p.string()
	switch e.kind() {
	case unix.S_IFREG:
		e.size = int64(p.uvarint())
		if e.size < 0 || e.size > maxFileSize {
			p.failed = true
			return e
		}
		if blocks {
			n := uint64(numBlocks(e.size))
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

// indexMagic starts an index file, which ends with a checksum of all preceding bytes.
const indexMagic = "skein volume index 1\n"

// The last number of a stored entry holds these flags, with entry.dropped in the higher bits. Older
// builds trust an entry only if the whole number is 1.
const (
	flagTrusted       = 1
	flagTrustedCoarse = 2 // replaces flagTrusted for whole-second stamps, where older builds set it wrongly
	flagBits          = 2
)

func (e *entry) trustedFlag() uint64 {
	if e.seen.ctime.coarse() {
		return flagTrustedCoarse
	}
	return flagTrusted
}

// load reads an index written by save. It returns nil if the file is missing or corrupt, because an
// index can always be rebuilt from the tree.
func load(path string) (*index, error) {
	body, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return decodeIndex(body), nil
}

// decodeIndex parses the result of encode. It returns nil if that is corrupt.
func decodeIndex(body []byte) *index {
	tail := len(body) - len(sum{})
	if tail < len(indexMagic) || string(body[:len(indexMagic)]) != indexMagic || xxh3.Hash128(body[:tail]).Bytes() != [16]byte(body[tail:]) {
		return nil
	}
	p := &parser{b: body[len(indexMagic):tail]}
	sameClock := clock{boot: p.string(), bootTime: int64(p.uvarint())}.unchanged()
	var sum digest
	copy(sum[:], p.bytes(uint64(len(sum))))
	entries := make([]*entry, 0, min(p.uvarint(), uint64(len(body))))
	for len(p.b) > 0 {
		e := p.entry(true)
		e.seen = stamp{inode: p.uvarint(), ctime: p.timestamp(), mtime: p.timestamp(), size: int64(p.uvarint())}
		flags := p.uvarint()
		e.trusted = sameClock && flags&e.trustedFlag() != 0
		e.dropped = attrSet(flags >> flagBits)
		entries = append(entries, e)
	}
	if p.failed {
		return nil
	}
	x := newIndex(entries)
	x.sum = &sum
	return x
}

// save writes the index atomically.
func (x *index) save(path string, durability atomicfile.Durability) error {
	if durability == atomicfile.Synced {
		return atomicfile.Write(path, x.encode())
	}
	return atomicfile.WriteUnsynced(path, x.encode())
}

func (x *index) encode() []byte {
	now := readClock()
	b := append(make([]byte, 0, x.estimateSize()), indexMagic...)
	b = appendString(b, now.boot)
	b = binary.AppendUvarint(b, uint64(now.bootTime))
	sum := x.digest()
	b = append(b, sum[:]...)
	b = binary.AppendUvarint(b, uint64(len(x.entries)))
	for _, e := range x.entries {
		b = e.appendTo(b, true)
		b = binary.AppendUvarint(b, e.seen.inode)
		b = appendTimestamp(appendTimestamp(b, e.seen.ctime), e.seen.mtime)
		b = binary.AppendUvarint(b, uint64(e.seen.size))
		flags := uint64(e.dropped) << flagBits
		if e.trusted {
			flags |= e.trustedFlag()
		}
		b = binary.AppendUvarint(b, flags)
	}
	checksum := xxh3.Hash128(b).Bytes()
	return append(b, checksum[:]...)
}

// estimateSize returns the approximate size of the encoded index. A buffer that grows would leave several
// times its size as garbage.
func (x *index) estimateSize() (size int) {
	const numbersSize = 64 // of one entry
	for _, e := range x.entries {
		size += numbersSize + len(e.path) + len(e.link) + len(e.target) + len(e.xattrs) + len(e.blocks)*len(sum{})
	}
	return size
}

// clock identifies a boot and the setting of its wall clock. After a reboot or a clock step, a file
// may have changed and still have the same timestamps.
type clock struct {
	boot     string
	bootTime int64 // wall-clock time of the boot, in ns
}

func readClock() clock {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	var wall, uptime unix.Timespec
	if err != nil || unix.ClockGettime(unix.CLOCK_REALTIME, &wall) != nil || unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime) != nil {
		return clock{}
	}
	return clock{boot: string(boot), bootTime: wall.Nano() - uptime.Nano()}
}

// unchanged reports whether there has been no reboot or clock step since c was read.
func (c clock) unchanged() bool {
	const step = 10_000_000 // ns; allows for the time between reading the two clocks
	now := readClock()
	return c.boot != "" && c.boot == now.boot && c.bootTime-now.bootTime < step && now.bootTime-c.bootTime < step
}

// isCleanPath reports whether p is a valid index path: clean, relative and within the root.
func isCleanPath(p string) bool {
	return p == "" || path.Clean(p) == p && p[0] != '/' && p != "." && p != ".." && !strings.HasPrefix(p, "../")
}
