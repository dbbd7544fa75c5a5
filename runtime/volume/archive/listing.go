package archive

import (
	"cmp"
	"errors"
	"io"
	"os"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/ext4"
	"github.com/skein-dev/skein/runtime/volume/replication"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// This file lists the files for StoreBlocks, and looks them up in the Cache. It first walks the
// directories, and then examines the regular files in the order of their inodes on the device.

// A regularRef refers to a regular file that has been listed, but not examined.
type regularRef struct {
	inode uint64
	index int // into Stored.files
}

// list sets s.files. device may be nil.
func (s *storer) list(dir string, device io.ReaderAt) error {
	var regular []regularRef
	err := disk.WalkWithoutStat(dir, func(e *disk.Entry) error {
		if e.Type() == unix.S_IFREG {
			regular = append(regular, regularRef{inode: e.Stat.Ino, index: len(s.files)})
		}
		return s.addEntry(e)
	})
	if err != nil {
		return err
	}

	// The first name of a file in the archive must have its content.
	slices.SortFunc(regular, func(a, b regularRef) int {
		return cmp.Or(cmp.Compare(a.inode, b.inode), cmp.Compare(a.index, b.index))
	})
	inodes := make([]uint64, len(regular))
	for i, ref := range regular {
		inodes[i] = ref.inode
	}

	return scanInodes(device, inodes, func(i int, ordinary *ext4.File) error {
		s.pace()
		if err := s.ctx.Err(); err != nil {
			return err
		}

		l := s.files[regular[i].index]
		if ordinary == nil {
			return l.wrap(s.examine(l))
		}
		return l.wrap(s.addOrdinary(l, inodes[i], ordinary))
	})
}

// scanInodes is like ext4.FileSystem.Scan. Without a supported device, no file is ordinary.
func scanInodes(device io.ReaderAt, inodes []uint64, visit func(int, *ext4.File) error) error {
	if device != nil {
		fs, err := ext4.Open(device)
		if err == nil {
			return fs.Scan(inodes, visit)
		}
		if !errors.Is(err, ext4.ErrUnsupported) {
			return err
		}
	}

	for i := range inodes {
		if err := visit(i, nil); err != nil {
			return err
		}
	}
	return nil
}

// addEntry appends a file to s.files. Of a regular file, it sets only the path.
func (s *storer) addEntry(e *disk.Entry) error {
	if e.Type() == unix.S_IFSOCK {
		return nil // the process that owns a socket recreates it
	}
	s.pace()

	l := &listedFile{}
	if !e.IsRoot() {
		l.path = e.Path()
	}
	if e.Type() != unix.S_IFREG {
		f := describe(l.path, &e.Stat)
		if err := listSpecial(e, &f); err != nil {
			return err
		}
		l.set(f)
	}

	s.files = append(s.files, l)
	return s.ctx.Err()
}

func describe(path string, st *unix.Stat_t) replication.File {
	return replication.File{Path: path, Mode: st.Mode, UID: st.Uid, GID: st.Gid, ModTime: time.Unix(st.Mtim.Unix())}
}

func listSpecial(e *disk.Entry, f *replication.File) (err error) {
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

	f.Attrs, err = listAttributes(e.Dir, e.Name)
	return err
}

func listAttributes(dir int, name string) ([]xattr.Attr, error) {
	attrs, err := xattr.List(disk.PathAt(dir, name))

	// Labels are assigned on the node where the container runs.
	return slices.DeleteFunc(attrs, func(a xattr.Attr) bool { return a.Name == "security.selinux" }), err
}

// addOrdinary completes a regular file from its inode.
func (s *storer) addOrdinary(l *listedFile, number uint64, file *ext4.File) error {
	f := replication.File{Path: l.path, Size: file.Size, Mode: file.Mode, UID: file.UID, GID: file.GID, ModTime: file.ModTime}
	if err := replication.CheckSize(f.Size); err != nil {
		return err
	}
	if file.Links > 1 && s.addLink(l, f, number) {
		return nil
	}

	var allocated int64
	for _, e := range file.Extents {
		allocated += int64(e.Length)
	}
	found := s.cache.findExtents(number, f.Size, f.ModTime, file.Extents)
	s.addContent(l, f, found, min(f.Size, allocated))
	return nil
}

// examine completes a regular file with the help of the kernel.
func (s *storer) examine(l *listedFile) error {
	fd, err := disk.OpenBeneath(s.reader.root, l.path, unix.O_RDONLY|unix.O_NONBLOCK)
	if err != nil {
		return os.NewSyscallError("open", err)
	}
	defer unix.Close(fd)

	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return os.NewSyscallError("fstat", err)
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG {
		return errors.New("its directory lists it with the wrong type")
	}

	f := describe(l.path, &st)
	f.Size = st.Size
	if err := replication.CheckSize(f.Size); err != nil {
		return err
	}
	if st.Nlink > 1 && s.addLink(l, f, st.Ino) {
		return nil
	}

	// Few files have attributes, and this call is much cheaper than one with a path.
	if n, err := unix.Flistxattr(fd, nil); err != nil || n > 0 {
		if f.Attrs, err = s.attributesOf(l.path); err != nil {
			return err
		}
	}
	s.addContent(l, f, s.cache.find(fd, &st), dataSize(&st))
	return nil
}

func (s *storer) attributesOf(name string) ([]xattr.Attr, error) {
	dir, err := disk.OpenBeneath(s.reader.root, path.Dir(name), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return nil, os.NewSyscallError("open", err)
	}
	defer unix.Close(dir)

	return listAttributes(dir, path.Base(name))
}

// addLink completes l as a hard link, unless it is the first name of its inode.
func (s *storer) addLink(l *listedFile, f replication.File, inode uint64) (isLink bool) {
	first := s.links[inode]
	if first == nil {
		s.links[inode] = l
		return false
	}

	f.Link = first.path
	l.set(f)
	l.content = first.content
	return true
}

// addContent completes the first name of a regular file. dataSize excludes its holes.
func (s *storer) addContent(l *listedFile, f replication.File, found layout, dataSize int64) {
	l.set(f)
	l.start = found.start
	l.content = found.cached
	if l.content == nil || len(l.content.ids) != f.Blocks() {
		l.content = &cachedFile{}
		l.unread = true
		s.meter.Expect(dataSize)
	}
	s.cache.add(found, l.content)

	if key := s.cache.headerKey(&f); key != l.content.header.key {
		l.content.header = cachedHeader{key: key}
	}
}
