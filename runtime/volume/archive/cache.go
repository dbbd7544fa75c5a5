package archive

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"time"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/runtime/volume/ext4"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A Cache holds what a backup has computed from the files in a snapshot of a device, so that the
// next backup need not read them again.
//
// A file counts as unchanged if it has the same size and the same extents, and the device has
// received no write to them. That depends on no clock, and holds however a program writes.
type Cache struct {
	position changes.Position // of the snapshot
	files    map[fingerprint]*cachedFile

	previous map[fingerprint]*cachedFile
	changed  *changes.Set // since the snapshot of previous

	// These are buffers.
	fiemap  extentMap
	extents []ext4.Extent
	text    []byte
}

// A fingerprint is a hash of where a file is stored. It also covers the inode number and the
// modification time, only as a second line of defense.
type fingerprint [16]byte

// A cachedFile describes the content of a file.
type cachedFile struct {
	sum    sum
	read   bool        // this backup has read the file; not stored
	inode  uint64      // not stored
	ids    []blocks.ID // as in storedFile
	header cachedHeader
}

// A cachedHeader is the block with the regularHeader of a file.
type cachedHeader struct {
	key  [16]byte // see headerKey
	id   blocks.ID
	size int32 // 0 if the block is not stored
}

// A layout is the result of looking up a file in a Cache.
type layout struct {
	fingerprint fingerprint // zero if the file cannot be cached
	cached      *cachedFile // nil unless the file is known to be unchanged
	inode       uint64
	start       int64 // where the device has the whole file in one piece; 0 if it does not
}

// NewCache returns an empty Cache for the snapshot at a position.
func NewCache(position changes.Position) *Cache {
	return &Cache{position: position, files: map[fingerprint]*cachedFile{}}
}

// Position returns the position of the Cache's snapshot.
func (c *Cache) Position() changes.Position { return c.position }

// Continue lets the backup that fills c use the Cache of another snapshot. changed has the parts of
// the device in which the two snapshots may differ. If it is nil, all files are read.
func (c *Cache) Continue(previous *Cache, changed *changes.Set) {
	if changed != nil {
		c.files = make(map[fingerprint]*cachedFile, len(previous.files))
		c.previous = previous.files
		c.changed = changed
	}
}

// find looks up an open regular file.
func (c *Cache) find(fd int, st *unix.Stat_t) layout {
	c.extents = c.extents[:0]
	reliable := c.fiemap.each(fd, st.Size, func(e extent) {
		unwritten := e.flags&extentUnwritten != 0
		c.extents = append(c.extents, ext4.Extent{Logical: e.logical, Physical: e.physical, Length: e.length, Unwritten: unwritten})
	})
	if !reliable {
		return layout{}
	}
	return c.findExtents(st.Ino, st.Size, time.Unix(st.Mtim.Unix()), c.extents)
}

// findExtents looks up a regular file whose content the device has in some extents.
func (c *Cache) findExtents(inode uint64, size int64, modified time.Time, extents []ext4.Extent) layout {
	c.text = appendNumbers(c.text[:0], uint64(size), inode, uint64(modified.UnixNano()))

	found := layout{inode: inode}
	written := false
	for e := range dataExtents(extents, size) {
		c.text = appendNumbers(c.text, e.Logical, e.Physical, e.Length)
		written = written || c.changed.Overlaps(int64(e.Physical), int64(e.Length))
		if e.Logical == 0 && e.Length >= uint64(size) {
			found.start = int64(e.Physical)
		}
	}

	hash := sha256.Sum256(c.text)
	found.fingerprint = fingerprint(hash[:])
	if !written {
		found.cached = c.previous[found.fingerprint]
	}
	return found
}

// headerKey returns a hash of everything that determines the regularHeader of a file.
func (c *Cache) headerKey(f *replication.File) [16]byte {
	c.text = appendMetadata(c.text[:0], f)
	hash := sha256.Sum256(c.text)
	return [16]byte(hash[:])
}

func appendMetadata(b []byte, f *replication.File) []byte {
	b = appendNumbers(b, uint64(f.Size), uint64(f.Mode), uint64(f.UID), uint64(f.GID))
	b = appendNumbers(b, uint64(f.ModTime.Unix()), uint64(f.ModTime.Nanosecond()))
	b = appendText(b, f.Path)
	for _, a := range f.Attrs {
		b = appendText(b, a.Name)
		b = appendText(b, a.Value)
	}
	return b
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendText(b []byte, text string) []byte {
	return append(appendNumbers(b, uint64(len(text))), text...)
}

// add records the content of a file. c may be nil.
func (c *Cache) add(l layout, content *cachedFile) {
	if c != nil && l.fingerprint != (fingerprint{}) {
		content.inode = l.inode
		c.files[l.fingerprint] = content
	}
}

// A stored Cache has cacheMagic, the position, the number of files, the files, and the XXH3-128 of all
// that. Numbers are varints. A file has its fingerprint, its checksum, twice the number of its
// blocks, their IDs, and the size of its header. Unless that is 0, the header's
// key and ID follow.
//
// A change to regularHeader needs a new cacheMagic, or unchanged files keep their old headers.
const (
	cacheMagic = "skein backup cache 2\n"
	// The files in a cache of release 0.6.0 end after their IDs.
	headerlessCacheMagic = "skein backup cache 1\n"
)

var errCache = errors.New("the cache of the previous backup is damaged or has another format")

// Write writes the Cache in the format that ParseCache reads.
func (c *Cache) Write(w io.Writer) error {
	hash := xxh3.New()
	out := bufio.NewWriterSize(io.MultiWriter(w, hash), 64<<10) // Flush reports the errors of Write

	b := []byte(cacheMagic)
	b = appendText(b, c.position.Log)
	b = appendNumbers(b, uint64(c.position.Number), uint64(len(c.files)))
	_, _ = out.Write(b)

	for key, f := range c.files {
		count := 2 * uint64(len(f.ids))

		b = append(b[:0], key[:]...)
		b = append(b, f.sum[:]...)
		b = binary.AppendUvarint(b, count)
		_, _ = out.Write(b)
		for i := range f.ids {
			_, _ = out.Write(f.ids[i][:])
		}

		b = binary.AppendUvarint(b[:0], uint64(f.header.size))
		if f.header.size > 0 {
			b = append(b, f.header.key[:]...)
			b = append(b, f.header.id[:]...)
		}
		_, _ = out.Write(b)
	}
	if err := out.Flush(); err != nil {
		return err
	}

	check := hash.Sum128().Bytes()
	_, err := w.Write(check[:])
	return err
}

// ParseCache parses the output of Cache.Write.
func ParseCache(data []byte) (*Cache, error) {
	const checkSize = 16
	end := len(data) - checkSize
	if end < 0 || xxh3.Hash128(data[:end]).Bytes() != [checkSize]byte(data[end:]) {
		return nil, errCache
	}

	p := &cacheParser{rest: data[:end]}
	magic := string(p.take(uint64(len(cacheMagic))))
	if magic != cacheMagic && magic != headerlessCacheMagic {
		return nil, errCache
	}
	log := string(p.take(p.number()))
	c := NewCache(changes.Position{Log: log, Number: uint32(p.number())})

	count := p.number()
	const minFileSize = len(fingerprint{}) + len(sum{})
	c.files = make(map[fingerprint]*cachedFile, min(count, uint64(len(p.rest)/minFileSize)))
	for ; count > 0 && !p.failed; count-- {
		var key fingerprint
		copy(key[:], p.take(uint64(len(key))))
		f := p.file()
		if magic == cacheMagic {
			f.header = p.header()
		}
		c.files[key] = f
	}
	if p.failed || len(p.rest) > 0 {
		return nil, errCache
	}
	return c, nil
}

// A cacheParser consumes a stored Cache. After a failure, its results are meaningless.
type cacheParser struct {
	rest   []byte
	failed bool
}

func (p *cacheParser) take(n uint64) []byte {
	if n > uint64(len(p.rest)) {
		p.failed = true
		return nil
	}

	taken := p.rest[:n]
	p.rest = p.rest[n:]
	return taken
}

func (p *cacheParser) number() uint64 {
	n, size := binary.Uvarint(p.rest)
	if size <= 0 {
		p.failed = true
		return 0
	}

	p.rest = p.rest[size:]
	return n
}

func (p *cacheParser) file() *cachedFile {
	const idSize = uint64(len(blocks.ID{}))

	f := &cachedFile{}
	copy(f.sum[:], p.take(uint64(len(f.sum))))
	count := p.number()
	if count/2 > uint64(len(p.rest))/idSize {
		p.failed = true
		return f
	}

	f.ids = make([]blocks.ID, count/2)
	for i := range f.ids {
		f.ids[i] = blocks.ID(p.take(idSize))
	}
	return f
}

func (p *cacheParser) header() (h cachedHeader) {
	size := p.number()
	if size > blocks.MaxSize {
		p.failed = true
	}
	if size > 0 {
		h.size = int32(size)
		copy(h.key[:], p.take(uint64(len(h.key))))
		copy(h.id[:], p.take(uint64(len(h.id))))
	}
	return h
}
