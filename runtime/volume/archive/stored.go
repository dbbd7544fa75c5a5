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
	askSize = 32 << 10
)

// Stored describes a directory whose files are stored as blocks.
type Stored struct {
	// Read is the number of bytes that were read from the files.
	Read int64

	files    []replication.File
	contents map[string]*storedFile // of the regular files, by their first path
}

// Write appends the uncompressed archive to w, which must accept the blocks. It does not need the
// directory.
func (s *Stored) Write(ctx context.Context, w blocks.Writer, about About) (*Result, error) {
	return writeBlocks(ctx, w, about, slices.Values(s.files), s.contents)
}

// StoreBlocks stores the content of the files in dir, which must not change meanwhile. It skips a
// file if cache shows that it is unchanged and store still has its blocks. The previous Cache must
// be from a Writer with the same Scheme.
func StoreBlocks(ctx context.Context, store blocks.Writer, dir string, cache *Cache) (*Stored, error) {
	root, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	defer unix.Close(root)

	s := &storer{
		Stored: &Stored{contents: map[string]*storedFile{}},
		ctx:    ctx,
		store:  store,
		cache:  cache,
		root:   root,
		links:  map[inode]string{},
	}
	if err := disk.Walk(dir, s.list); err != nil {
		return nil, err
	}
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
	root  int

	links   map[inode]string // the first path of each file with several
	regular []regularFile    // without further hard links
	ahead   *readAhead
	buf     []byte
}

type regularFile struct {
	layout

	index int   // in Stored.files
	ahead int64 // see aheadSize
}

// list adds a file without its content.
func (s *storer) list(e *disk.Entry) error {
	if e.Type() == unix.S_IFSOCK {
		return nil // the process that owns a socket recreates it
	}

	f := replication.File{Mode: e.Stat.Mode, UID: e.Stat.Uid, GID: e.Stat.Gid, ModTime: time.Unix(e.Stat.Mtim.Unix())}
	if !e.IsRoot() {
		f.Path = e.Path()
	}

	var err error
	if e.Type() == unix.S_IFREG {
		err = s.listRegular(e, &f)
	} else {
		err = listSpecial(e, &f)
	}
	if err != nil {
		return err
	}

	s.files = append(s.files, f)
	return s.ctx.Err()
}

func (s *storer) listRegular(e *disk.Entry, f *replication.File) error {
	f.Size = e.Stat.Size
	if err := replication.CheckSize(f.Size); err != nil {
		return err
	}

	if e.Stat.Nlink > 1 {
		id := inode{e.Stat.Dev, e.Stat.Ino}
		f.Link = s.links[id]
		if f.Link != "" {
			return nil
		}
		s.links[id] = f.Path
	}

	fd, err := openFile(e.Dir, e.Name)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	s.regular = append(s.regular, regularFile{layout: s.cache.find(fd, &e.Stat), index: len(s.files), ahead: aheadSize(&e.Stat)})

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
	var owners []*regularFile // of each ID
	ask := func() error {
		stored, err := s.store.Has(ids)
		for i, has := range stored {
			if !has {
				owners[i].cached = nil
			}
		}

		ids = ids[:0]
		owners = owners[:0]
		return err
	}

	for i := range s.regular {
		file := &s.regular[i]
		if file.cached == nil || len(file.cached.ids) != s.files[file.index].Blocks() {
			file.cached = nil
			continue
		}

		for _, id := range file.cached.ids {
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

// storeAll sets the contents of all regular files.
func (s *storer) storeAll() error {
	var reads []fileRead
	for _, file := range s.regular {
		if file.cached == nil {
			reads = append(reads, fileRead{name: s.files[file.index].Path, size: file.ahead})
		}
	}
	s.ahead = newReadAhead(s.root, reads)
	s.buf = make([]byte, readSize)

	for _, file := range s.regular {
		f := &s.files[file.index]
		stored := &storedFile{plain: f.Size <= maxPlainSize}
		if file.cached != nil {
			stored.ids = file.cached.ids
			stored.sum = file.cached.sum
		} else if err := s.storeFile(f, stored); err != nil {
			return fmt.Errorf("%s: %w", disk.QuotePath(f.Path), err)
		}

		s.contents[f.Path] = stored
		s.cache.add(file.layout, cachedFile{sum: stored.sum, ids: stored.ids})
	}
	return nil
}

// storeFile reads a file, and stores its header and its blocks.
func (s *storer) storeFile(f *replication.File, stored *storedFile) error {
	fd, err := disk.OpenBeneath(s.root, f.Path, unix.O_RDONLY)
	if err != nil {
		return os.NewSyscallError("open", err)
	}
	defer unix.Close(fd)

	if err := s.storeHeader(f, stored); err != nil {
		return err
	}
	stored.ids = make([]blocks.ID, f.Blocks())
	digest := newBlockDigest()

	if stored.plain {
		data, err := s.read(fd, f.Path, 0, f.Size)
		if err != nil {
			return err
		}
		stored.sum = sha256.Sum256(data)
		return s.storeData(f, stored, digest, 0, data)
	}

	for offset := int64(0); offset < f.Size; {
		start, end, err := nextBlocks(fd, f, offset)
		if err != nil {
			return err
		}

		for offset = start; offset < end; offset += readSize {
			data, err := s.read(fd, f.Path, offset, min(readSize, end-offset))
			if err != nil {
				return err
			}
			if err := s.storeData(f, stored, digest, offset, data); err != nil {
				return err
			}
		}
		offset = end
	}
	stored.sum = digest.finish(f.Size)
	return nil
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

// storeHeader stores the header that a file has unless it has holes. Next to the file's data, it keeps
// the archive contiguous in the store.
func (s *storer) storeHeader(f *replication.File, stored *storedFile) error {
	header, err := encodeHeader(regularHeader(f, stored))
	if err != nil || len(header) > int(f.BlockSize()) {
		return err
	}

	id, err := s.store.Put(header)
	stored.header = blocks.Ref{ID: id, Size: len(header)}
	return err
}

// read returns a part of a file, of at most readSize bytes. It is valid until the next call.
func (s *storer) read(fd int, name string, offset, size int64) ([]byte, error) {
	if err := s.ctx.Err(); err != nil {
		return nil, err
	}
	s.ahead.reach(name, offset)

	data := s.buf[:size]
	for done := 0; done < len(data); {
		n, err := unix.Pread(fd, data[done:], offset+int64(done))
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return nil, os.NewSyscallError("read", err)
		case n == 0:
			return nil, io.ErrUnexpectedEOF
		default:
			done += n
		}
	}
	s.Read += size

	// The pages are not needed again, and would displace those of the applications.
	if size > maxPlainSize {
		_ = unix.Fadvise(fd, offset, size, unix.FADV_DONTNEED)
	}
	return data, nil
}

// storeData stores the result of read. It may overwrite the buffer after data.
func (s *storer) storeData(f *replication.File, stored *storedFile, digest blockDigest, offset int64, data []byte) error {
	for size := f.BlockSize(); len(data) > 0; offset += size {
		block := data[:min(size, int64(len(data)))]
		data = data[len(block):]
		if isZero(block) {
			continue
		}
		digest.add(offset, xxh3.Hash128(block).Bytes())

		// Only the last block of a file needs padding.
		id, err := s.store.Put(append(block, zeros[:padding(int64(len(block)))]...))
		if err != nil {
			return err
		}
		stored.ids[offset/size] = id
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
