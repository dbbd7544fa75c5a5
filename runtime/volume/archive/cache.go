package archive

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/blocks"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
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

	extents extentMap // a buffer
	text    []byte    // a buffer
}

// A fingerprint is a hash of where a file is stored. It also covers the inode number and the
// modification time, only as a second line of defense.
type fingerprint [16]byte

// A cachedFile describes the content of a file.
type cachedFile struct {
	sum    sum
	sparse bool        // sum is a sparseChecksum
	read   bool        // this backup has read the file; not stored
	ids    []blocks.ID // as in storedFile; nil unless the archive consists of blocks
}

// A layout is the result of looking up a file in a Cache.
type layout struct {
	fingerprint fingerprint // zero if the file cannot be cached
	cached      *cachedFile // nil unless the file is known to be unchanged
	start       int64       // where the device has the whole file in one piece; 0 if it does not
}

// hasSum reports whether the file is known to have a checksum.
func (l layout) hasSum(want sum, sparse bool) bool {
	return l.cached != nil && l.cached.sum == want && l.cached.sparse == sparse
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
		c.previous = previous.files
		c.changed = changed
	}
}

// find looks up an open regular file.
func (c *Cache) find(fd int, st *unix.Stat_t) layout {
	c.text = c.text[:0]
	appendNumbers := func(numbers ...uint64) {
		for _, n := range numbers {
			c.text = binary.AppendUvarint(c.text, n)
		}
	}
	appendNumbers(uint64(st.Size), st.Ino, uint64(st.Mtim.Nano()))

	written := false
	var start int64
	reliable := c.extents.each(fd, st.Size, func(e extent) {
		if e.flags&extentUnwritten == 0 {
			appendNumbers(e.logical, e.physical, e.length)
			written = written || c.changed.Overlaps(int64(e.physical), int64(e.length))
			if e.logical == 0 && e.length >= uint64(st.Size) {
				start = int64(e.physical)
			}
		}
	})
	if !reliable {
		return layout{}
	}

	hash := sha256.Sum256(c.text)
	found := layout{fingerprint: fingerprint(hash[:]), start: start}
	if !written {
		found.cached = c.previous[found.fingerprint]
	}
	return found
}

// add records the content of a file. c may be nil.
func (c *Cache) add(l layout, content *cachedFile) {
	if c != nil && l.fingerprint != (fingerprint{}) {
		c.files[l.fingerprint] = content
	}
}

// A stored Cache has cacheMagic, the position, the number of files, the files, and the XXH3-128 of all
// that. Numbers are varints. A file has its fingerprint, its checksum, twice the number of its
// blocks plus 1 if it is sparse, and their IDs.
const cacheMagic = "skein backup cache 1\n"

var errCache = errors.New("the cache of the previous backup is damaged or has another format")

// Write writes the Cache in the format that ParseCache reads.
func (c *Cache) Write(w io.Writer) error {
	hash := xxh3.New()
	out := bufio.NewWriterSize(io.MultiWriter(w, hash), 64<<10) // Flush reports the errors of Write

	b := []byte(cacheMagic)
	b = binary.AppendUvarint(b, uint64(len(c.position.Log)))
	b = append(b, c.position.Log...)
	b = binary.AppendUvarint(b, uint64(c.position.Number))
	b = binary.AppendUvarint(b, uint64(len(c.files)))
	_, _ = out.Write(b)

	for key, f := range c.files {
		count := 2 * uint64(len(f.ids))
		if f.sparse {
			count++
		}

		b = append(b[:0], key[:]...)
		b = append(b, f.sum[:]...)
		b = binary.AppendUvarint(b, count)
		_, _ = out.Write(b)
		for i := range f.ids {
			_, _ = out.Write(f.ids[i][:])
		}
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
	if string(p.take(uint64(len(cacheMagic)))) != cacheMagic {
		return nil, errCache
	}
	log := string(p.take(p.number()))
	c := NewCache(changes.Position{Log: log, Number: uint32(p.number())})

	for count := p.number(); count > 0 && !p.failed; count-- {
		var key fingerprint
		copy(key[:], p.take(uint64(len(key))))
		c.files[key] = p.file()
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
	f.sparse = count%2 == 1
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
