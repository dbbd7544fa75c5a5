package archive

import (
	"bytes"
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

	"github.com/skein-dev/skein/internal/backupsource"
	"github.com/skein-dev/skein/internal/blocks"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/replication"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

const (
	// maxPlainSize is the size of the largest file that StoreBlocks lists in SHA256SUMS. The IDs of the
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
	// files take one read instead of one each. It may be nil.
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

	header     blocks.ID // as in storedFile
	headerSize int32
	unread     bool // content is yet to be computed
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

func (l *listedFile) stored() storedFile {
	if l.content == nil {
		return storedFile{}
	}
	return storedFile{ids: l.content.ids, sum: l.content.sum, plain: l.isPlain(), header: blocks.Ref{ID: l.header, Size: int(l.headerSize)}}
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
		links:  map[inode]*listedFile{},
	}
	if s.pace == nil {
		s.pace = func() {}
	}
	s.reader = &pieceReader{root: root, device: src.Device, use: s.storePiece}
	defer s.reader.stop()

	if err := walkAhead(src.Dir, s.list); err != nil {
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

	links   map[inode]*listedFile // the first path of each file with several
	reader  *pieceReader
	headers headerEncoder

	current *listedFile // the file of the latest piece
	digest  blockDigest // of current, unless it is plain
}

// list adds a file without its content.
func (s *storer) list(e *disk.Entry) error {
	if e.Type() == unix.S_IFSOCK {
		return nil // the process that owns a socket recreates it
	}
	s.pace()

	f := replication.File{Mode: e.Stat.Mode, UID: e.Stat.Uid, GID: e.Stat.Gid, ModTime: time.Unix(e.Stat.Mtim.Unix())}
	if !e.IsRoot() {
		f.Path = e.Path()
	}

	l := &listedFile{}
	var err error
	if e.Type() == unix.S_IFREG {
		err = s.listRegular(e, &f, l)
	} else {
		err = listSpecial(e, &f)
	}
	if err != nil {
		return err
	}

	l.set(f)
	s.files = append(s.files, l)
	return s.ctx.Err()
}

func (s *storer) listRegular(e *disk.Entry, f *replication.File, l *listedFile) error {
	f.Size = e.Stat.Size
	if err := replication.CheckSize(f.Size); err != nil {
		return err
	}

	if e.Stat.Nlink > 1 {
		id := inode{e.Stat.Dev, e.Stat.Ino}
		if first := s.links[id]; first != nil {
			f.Link = first.path
			l.content = first.content
			return nil
		}
		s.links[id] = l
	}

	fd, err := openFile(e.Dir, e.Name)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	found := s.cache.find(fd, &e.Stat)
	l.start = found.start
	l.content = found.cached
	if l.content == nil || len(l.content.ids) != f.Blocks() {
		l.content = &cachedFile{}
		l.unread = true
		s.meter.Expect(dataSize(&e.Stat))
	}
	s.cache.add(found, l.content)

	// Few files have attributes, and this call is much cheaper than one with a path.
	if n, err := unix.Flistxattr(fd, nil); err == nil && n == 0 {
		return nil
	}
	return listAttributes(e, f)
}

func listSpecial(e *disk.Entry, f *replication.File) error {
	switch e.Type() {
	case unix.S_IFLNK:
		target := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(e.Dir, e.Name, target)
		if err != nil {
			return os.NewSyscallError("readlink", err)
		}
		f.Target = string(target[:n])
	case unix.S_IFCHR, unix.S_IFBLK:
		f.Device = e.Stat.Rdev
	}
	return listAttributes(e, f)
}

func listAttributes(e *disk.Entry, f *replication.File) error {
	attrs, err := xattr.List(disk.PathAt(e.Dir, e.Name))

	// Labels are assigned on the node where the container runs.
	f.Attrs = slices.DeleteFunc(attrs, func(a xattr.Attr) bool { return a.Name == "security.selinux" })
	return err
}

// confirmCached forgets the cached content of the files whose blocks are not all stored.
func (s *storer) confirmCached() error {
	var ids []blocks.ID
	var owners []*listedFile // of each ID
	ask := func() error {
		stored, err := s.store.Has(ids)
		for i, has := range stored {
			if !has && !owners[i].unread {
				owners[i].unread = true
				s.meter.Expect(owners[i].size)
			}
		}

		ids = ids[:0]
		owners = owners[:0]
		return err
	}

	for _, file := range s.files {
		if file.content == nil || file.unread || file.file().Link != "" {
			continue
		}

		for _, id := range file.content.ids {
			if id == (blocks.ID{}) {
				continue
			}
			ids = append(ids, id)
			owners = append(owners, file)
			if len(ids) < askSize {
				continue
			}
			if err := ask(); err != nil {
				return err
			}
		}
	}
	return ask()
}

// storeAll sets the contents of the unread files.
func (s *storer) storeAll() error {
	for _, l := range s.files {
		if !l.unread {
			continue
		}
		if err := s.request(l); err != nil {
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

// beginFile stores the header that a file has unless it has holes. Next to the file's data, it keeps
// the archive contiguous in the store.
func (s *storer) beginFile(l *listedFile, f *replication.File) error {
	s.current = l
	l.content.read = true
	l.content.ids = make([]blocks.ID, f.Blocks())
	if !l.isPlain() {
		s.digest = newBlockDigest()
	}

	header, err := s.headers.encode(regularHeader(f, &storedFile{plain: l.isPlain()}))
	if err != nil || len(header) > int(f.BlockSize()) {
		return err
	}
	l.headerSize = int32(len(header))
	l.header, err = s.store.Put(header)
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
		id, err := s.store.Put(append(block, zeros[:padding(int64(len(block)))]...))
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
