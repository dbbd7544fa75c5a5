package archive

import (
	"context"
	"crypto/sha256"
	"slices"
	"strconv"

	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A Builder writes the uncompressed archive of a volume that is in use, as blocks. As a
// replication.Destination, it stores the files' blocks while they are read. Write then puts the
// blocks of one point in time in order.
type Builder struct {
	ctx     context.Context // a Destination has no parameter for it
	store   blocks.Writer
	meter   *backupsource.Meter
	files   map[string]*storedFile
	buf     []byte
	headers headerEncoder

	// The file that is being received.
	current   *storedFile
	size      int64
	blockSize int64
	fresh     bool
	check     *plainChecksum // nil if this pass cannot determine the file's SHA-256
}

// A storedFile is the latest version of a regular file.
type storedFile struct {
	ids    []blocks.ID // zero for blocks of zeros, but in a Builder not until Write
	sum    sum
	plain  bool       // sum is the file's SHA-256, and not a blockDigest
	header blocks.Ref // the stored header; zero if it remains to be stored
	// described is the headerKey of the version that header describes. Only a Builder sets it.
	described [16]byte
}

func (s *storedFile) hasData(block int) bool { return s.ids[block] != blocks.ID{} }

// NewBuilder returns a Builder that stores the blocks of files in store.
func NewBuilder(ctx context.Context, store blocks.Writer) *Builder {
	return &Builder{ctx: ctx, store: store, meter: backupsource.MeterOf(ctx), files: map[string]*storedFile{}}
}

// Begin implements replication.Destination.
func (b *Builder) Begin(f replication.File, fresh bool) error {
	if err := b.endFile(); err != nil {
		return err
	}
	stored := b.files[f.Path]
	if stored == nil {
		stored = &storedFile{}
		b.files[f.Path] = stored
	}
	n := f.Blocks()
	stored.ids = slices.Grow(stored.ids, max(n-len(stored.ids), 0))[:n]
	stored.plain = false
	b.current = stored
	b.size = f.Size
	b.blockSize = f.BlockSize()
	b.fresh = fresh
	b.check = nil
	if f.Size <= maxPlainSize {
		b.check = newPlainChecksum(b.ctx)
	}
	return b.storeHeader(&f, stored)
}

// storeHeader stores the header that most files end up with. Next to their data, it keeps the archive
// contiguous in the store, and later backups need not encode it again.
func (b *Builder) storeHeader(f *replication.File, stored *storedFile) error {
	expected := &storedFile{plain: f.Size <= maxPlainSize}
	header, err := b.headers.encode(regularHeader(f, expected))
	if err != nil || len(header) > int(b.blockSize) {
		return err
	}

	stored.described = b.headerKey(f, expected)
	stored.header.Size = len(header)
	stored.header.ID, err = b.store.Put(header)
	return err
}

// headerKey returns a hash of everything that determines the regularHeader of a file.
func (b *Builder) headerKey(f *replication.File, stored *storedFile) [16]byte {
	b.buf = strconv.AppendBool(appendMetadata(b.buf[:0], f), stored.plain)
	hash := sha256.Sum256(b.buf)
	return [16]byte(hash[:])
}

// Block implements replication.Destination.
func (b *Builder) Block(index int, data []byte) (err error) {
	b.meter.Add(int64(len(data)))
	if offset := int64(index) * b.blockSize; b.canHash(offset) {
		if err := b.check.add(offset, data); err != nil {
			return err
		}
	}
	if pad := sparsetar.Padding(int64(len(data))); pad > 0 {
		b.buf = append(append(b.buf[:0], data...), zeros[:pad]...)
		data = b.buf
	}
	b.current.ids[index], err = b.store.Put(data)
	return err
}

// canHash reports whether the checksum of the current file can continue at offset. Blocks that were
// not received are zeros in a fresh file, and unknown in any other.
func (b *Builder) canHash(offset int64) bool {
	if b.check == nil {
		return false
	}

	if offset != b.check.next && !b.fresh {
		b.check = nil
	}
	return b.check != nil
}

func (b *Builder) endFile() (err error) {
	if b.canHash(b.size) {
		b.current.sum, err = b.check.finish(b.size)
		b.current.plain = true
		b.check = nil
	}
	return err
}
