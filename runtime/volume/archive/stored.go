package archive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

const (
	// maxPlainSize is the size of the largest file that an archive of blocks lists in SHA256SUMS. The IDs of the
	// blocks already cost one SHA-256 of all data, and another would halve the speed.
	maxPlainSize = 64 << 10
	// readSize is a multiple of every block size.
	readSize = blocks.MaxSize
	// askSize is the number of blocks from which StoreBlocks asks whether they are still stored.
	askSize = 12 << 10
)

// A Source is a directory that does not change.
type Source struct {
	Dir string
	// Device has the directory's file system, whose journal has been replayed. With it, neighbouring
	// files and inodes take one read instead of one each. It may be nil.
	Device io.ReaderAt
	// Pace is called between small steps of the work, and may delay them. It may be nil.
	Pace func()
}

// Stored describes a directory whose files are stored as blocks.
type Stored struct {
	// Read is the number of bytes that were read from the files.
	Read int64

	files []*listedFile
	pace  func()
}

// A listedFile is a compact form of a replication.File and its storedFile. A volume can have millions.
type listedFile struct {
	path                  string
	size, seconds         int64
	nanos, mode, uid, gid uint32
	rare                  *replication.File // nil if the fields above describe the file completely

	content *cachedFile // of a regular file; shared with its hard links and the Cache
	start   int64       // as in layout
	unread  bool        // content is yet to be computed
}

func (l *listedFile) set(f replication.File) {
	l.path = f.Path
	l.size = f.Size
	l.seconds = f.ModTime.Unix()
	l.nanos = uint32(f.ModTime.Nanosecond())
	l.mode = f.Mode
	l.uid = f.UID
	l.gid = f.GID
	if f.Link != "" || f.Target != "" || f.Device != 0 || len(f.Attrs) > 0 {
		l.rare = new(f)
	}
}

func (l *listedFile) file() replication.File {
	if l.rare != nil {
		return *l.rare
	}
	return replication.File{Path: l.path, Size: l.size, ModTime: time.Unix(l.seconds, int64(l.nanos)), Mode: l.mode, UID: l.uid, GID: l.gid}
}

func (l *listedFile) isPlain() bool { return l.size <= maxPlainSize }

// hasContent reports whether the file is regular, and not a hard link to an earlier one.
func (l *listedFile) hasContent() bool {
	isLink := l.rare != nil && l.rare.Link != ""
	return l.content != nil && !isLink
}

// lacksHeader reports whether a file whose content is stored needs storeHeader.
func (l *listedFile) lacksHeader() bool {
	if !l.hasContent() || l.content.header.size > 0 {
		return false
	}
	hasHoles := slices.Contains(l.content.ids, blocks.ID{})
	return !hasHoles
}

func (l *listedFile) stored() storedFile {
	if l.content == nil {
		return storedFile{}
	}
	header := blocks.Ref{ID: l.content.header.id, Size: int(l.content.header.size)}
	return storedFile{ids: l.content.ids, sum: l.content.sum, plain: l.isPlain(), header: header}
}

// Write appends the uncompressed archive to w, which must accept the blocks. It does not need the
// directory.
func (s *Stored) Write(ctx context.Context, w blocks.Writer, about About) (*Result, error) {
	return writeBlocks(ctx, w, about, func(yield func(*replication.File, *storedFile) bool) {
		var f replication.File
		var stored storedFile
		for _, l := range s.files {
			s.pace()
			f = l.file()
			stored = l.stored()
			if !yield(&f, &stored) {
				return
			}
		}
	})
}

// StoreBlocks stores the content of the files in src. It skips a file if cache shows that it is
// unchanged and store still has its blocks. The previous Cache must be from a Writer with the same
// Scheme, and cannot be used again. After an error, neither can cache.
func StoreBlocks(ctx context.Context, store blocks.Writer, src Source, cache *Cache) (*Stored, error) {
	root, err := unix.Open(src.Dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: src.Dir, Err: err}
	}
	defer unix.Close(root)

	s := &storer{
		Stored: &Stored{pace: src.Pace},
		ctx:    ctx,
		store:  store,
		cache:  cache,
		meter:  backupsource.MeterOf(ctx),
		links:  map[uint64]*listedFile{},
	}
	if s.pace == nil {
		s.pace = func() {}
	}
	s.reader = &pieceReader{root: root, device: src.Device, use: s.storePiece}
	defer s.reader.stop()

	if err := s.list(src.Dir, src.Device); err != nil {
		return nil, err
	}
	cache.previous = nil // frees its memory
	if err := s.confirmCached(); err != nil {
		return nil, err
	}
	if err := s.storeAll(); err != nil {
		return nil, err
	}
	return s.Stored, nil
}

// A storer carries out StoreBlocks.
type storer struct {
	*Stored

	ctx   context.Context
	store blocks.Writer
	cache *Cache
	meter *backupsource.Meter

	links   map[uint64]*listedFile // the first path of each inode with several
	reader  *pieceReader
	headers headerEncoder

	current *listedFile // the file of the latest piece
	digest  blockDigest // of current, unless it is plain
}

// confirmCached forgets the cached contents and headers whose blocks are not all stored.
func (s *storer) confirmCached() error {
	var ids []blocks.ID
	var owners []*listedFile // of each ID
	ask := func() error {
		stored, err := s.store.Has(ids)
		for i, has := range stored {
			if !has {
				s.forget(owners[i], ids[i])
			}
		}

		ids = ids[:0]
		owners = owners[:0]
		return err
	}
	add := func(l *listedFile, id blocks.ID) error {
		if id == (blocks.ID{}) {
			return nil
		}
		ids = append(ids, id)
		owners = append(owners, l)
		if len(ids) < askSize {
			return nil
		}
		return ask()
	}

	for _, l := range s.files {
		if !l.hasContent() || l.unread {
			continue
		}

		if err := add(l, l.content.header.id); err != nil {
			return err
		}
		for _, id := range l.content.ids {
			if err := add(l, id); err != nil {
				return err
			}
		}
	}
	return ask()
}

// forget handles a cached block of a file that is not stored.
func (s *storer) forget(l *listedFile, id blocks.ID) {
	header := &l.content.header
	if id == header.id {
		*header = cachedHeader{key: header.key}
	} else if !l.unread {
		l.unread = true
		s.meter.Expect(l.size)
	}
}

// storeAll stores the unread files, and the missing headers of the others.
func (s *storer) storeAll() error {
	for _, l := range s.files {
		var err error
		if l.unread {
			err = s.request(l)
		} else if l.lacksHeader() {
			s.pace()
			err = cmp.Or(s.ctx.Err(), l.wrap(s.storeHeader(l)))
		}
		if err != nil {
			return err
		}
	}
	return s.reader.flush()
}

// request queues the pieces of a file. The last one ends at the file's end, and may be empty.
func (s *storer) request(l *listedFile) error {
	if l.isPlain() || l.start != 0 {
		return s.requestRange(l, 0, l.size)
	}

	fd, err := disk.OpenBeneath(s.reader.root, l.path, unix.O_RDONLY)
	if err != nil {
		return l.wrap(os.NewSyscallError("open", err))
	}
	defer unix.Close(fd)

	f := l.file()
	for offset := int64(0); offset < l.size; {
		start, end, err := nextBlocks(fd, &f, offset)
		if err != nil {
			return l.wrap(err)
		}
		if err := s.requestRange(l, start, end); err != nil {
			return err
		}
		offset = end
	}
	return nil
}

// requestRange queues at least one piece.
func (s *storer) requestRange(l *listedFile, start, end int64) error {
	for ; end-start > readSize; start += readSize {
		if err := s.reader.add(piece{file: l, offset: start, size: readSize}); err != nil {
			return err
		}
	}
	return s.reader.add(piece{file: l, offset: start, size: end - start})
}

// wrap adds the file's path to an error, which may be nil.
func (l *listedFile) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", disk.QuotePath(l.path), err)
}

// nextBlocks returns the first run of a file's blocks from offset on that are not holes. If there is
// none, start and end are the file's size.
func nextBlocks(fd int, f *replication.File, offset int64) (start, end int64, err error) {
	start, err = unix.Seek(fd, offset, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		return f.Size, f.Size, nil
	}
	if err == nil {
		end, err = unix.Seek(fd, start, unix.SEEK_HOLE)
	}
	if err != nil {
		return 0, 0, os.NewSyscallError("seek", err)
	}

	size := f.BlockSize()
	return start / size * size, min(f.Size, (end+size-1)/size*size), nil
}

// storePiece stores the next piece that was read.
func (s *storer) storePiece(p piece, data []byte) error {
	s.pace()
	if err := s.ctx.Err(); err != nil {
		return err
	}
	s.Read += p.size
	s.meter.Add(p.size)

	l := p.file
	f := l.file()
	if l != s.current {
		if err := s.beginFile(l, &f); err != nil {
			return err
		}
	}
	if err := s.storeData(l, &f, p.offset, data); err != nil {
		return err
	}

	if l.isPlain() {
		l.content.sum = sha256.Sum256(data)
	} else if p.offset+p.size == l.size {
		l.content.sum = s.digest.finish(l.size)
	}
	return nil
}

// beginFile stores the header of a file. Next to the file's data, it keeps the archive contiguous in
// the store.
func (s *storer) beginFile(l *listedFile, f *replication.File) error {
	s.current = l
	l.content.read = true
	l.content.ids = make([]blocks.ID, f.Blocks())
	if !l.isPlain() {
		s.digest = newBlockDigest()
	}
	return s.storeHeader(l)
}

// storeHeader stores the header that a file has unless it has holes.
func (s *storer) storeHeader(l *listedFile) error {
	f := l.file()
	data, err := s.headers.encode(regularHeader(&f, &storedFile{plain: l.isPlain()}))
	if err != nil || len(data) > int(f.BlockSize()) {
		return err
	}

	header := &l.content.header
	header.size = int32(len(data))
	header.id, err = s.store.Put(data)
	return err
}

// storeData stores the blocks of a piece. It may overwrite the buffer after data.
func (s *storer) storeData(l *listedFile, f *replication.File, offset int64, data []byte) error {
	for size := f.BlockSize(); len(data) > 0; offset += size {
		block := data[:min(size, int64(len(data)))]
		data = data[len(block):]
		if isZero(block) {
			continue
		}
		if !l.isPlain() {
			s.digest.add(offset, xxh3.Hash128(block).Bytes())
		}

		// Only the last block of a file needs padding.
		id, err := s.store.Put(append(block, zeros[:sparsetar.Padding(int64(len(block)))]...))
		if err != nil {
			return err
		}
		l.content.ids[offset/size] = id
	}
	return nil
}

func isZero(b []byte) bool {
	for part := range slices.Chunk(b, len(zeros)) {
		if !bytes.Equal(part, zeros[:len(part)]) {
			return false
		}
	}
	return true
}
