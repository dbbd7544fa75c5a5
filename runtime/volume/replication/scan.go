package replication

import (
	"context"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/volume/watch"
)

// sink receives the file content that the receiver lacks.
type sink interface {
	// file starts a file and sets its size. Existing content is kept unless fresh is set.
	file(path string, size int64, fresh bool) error
	// data writes b to the current file at a block-aligned offset.
	data(offset int64, b []byte) error
	// zero fills a range of the current file with zeros.
	zero(offset, n int64) error
}

// scan walks a tree and builds its index. It does not open files that are unchanged since the
// previous scan. It resolves names only relative to descriptors, because a container may replace
// any directory with a symlink at any time.
type scan struct {
	last   *index // previous index of this tree; if nil, every file is read
	remote *index // the receiver's index; may be nil
	dst    sink   // nil if only the index is needed
	// frozen means that nothing writes during the scan. A file that disappears is then an error,
	// and writeback is skipped because it can be slow.
	frozen bool
	// ordered means that the sink needs the blocks of a fresh file in ascending order.
	ordered bool

	// tree is set for a tree of the host. Programs that are not frozen may write to it.
	tree *Tree
	// tracker may be nil. If it has walked the tree, the scan skips the files that have not changed.
	tracker *tracker

	ctx     context.Context // set by run
	entries []*entry
	reading *entry            // the regular file that is being read
	links   map[fileID]string // first path of each hard-linked file
	device  uint64
	buf     []byte
	dirty   bool // something changed or was re-read; otherwise the previous index is reused
	changed bool // the content differs from the previous index

	read   atomic.Int64  // bytes read from files
	waited time.Duration // time spent waiting for the sink and for writeback
}

// fileID identifies a file. Inode numbers repeat between btrfs subvolumes.
type fileID struct{ device, inode uint64 }

// run scans the tree at dir.
func (s *scan) run(ctx context.Context, dir string) (*index, error) {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	s.ctx = ctx
	s.links = map[fileID]string{}
	s.entries = nil
	if s.last != nil {
		s.entries = make([]*entry, 0, len(s.last.entries)+16)
	}
	st, err := statAt(fd, "", unix.AT_EMPTY_PATH)
	if err != nil {
		_ = unix.Close(fd)
		return nil, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	s.device = st.device
	s.watch(fd, "")
	root, err := s.entry(fd, "", "", st, time.Now())
	if err != nil {
		_ = unix.Close(fd)
		return nil, err
	}
	s.entries = append(s.entries, root)
	if err := s.walkDir(fd, "", s.tracker != nil && s.tracker.walked); err != nil {
		return nil, err
	}
	if s.last == nil || len(s.last.entries) != len(s.entries) {
		// If a name was removed after its directory was statted, only the number of entries reveals
		// it. The file may have moved to a directory that was already scanned.
		s.dirty = true
		s.changed = true
	}
	if !s.dirty {
		return s.last, nil
	}
	x := newIndex(s.entries)
	if !s.changed {
		x.sum = s.last.sum
	}
	return x, nil
}

func (s *scan) watch(dirFD int, path string) {
	if s.tracker != nil {
		s.tracker.Add(dirFD, path)
	}
}

// recheck makes the next scan examine a directory that has changed between e and the start of its watch.
func (s *scan) recheck(dirFD int, e *entry) {
	if s.tracker == nil {
		return
	}
	st, err := statAt(dirFD, "", unix.AT_EMPTY_PATH)
	if err != nil || st.stamp != e.seen || !e.trusted {
		s.tracker.Touch(e.path)
	}
}

// walkDir scans the contents of a directory and closes fd. tracked means that the tracker has all changes
// in the directory since the previous scan.
func (s *scan) walkDir(fd int, dirPath string, tracked bool) error {
	dir := os.NewFile(uintptr(fd), dirPath)
	defer dir.Close()
	now := time.Now()
	names, err := s.tree.list(dir)
	if err != nil {
		return withPath(dirPath, err)
	}
	slices.Sort(names)
	for _, name := range names {
		if err := checkpoint(s.ctx); err != nil {
			return err
		}
		full := name
		if dirPath != "" {
			full = dirPath + "/" + name
		}
		if tracked && s.tracker.Of(full) == watch.None {
			s.entries = append(s.entries, s.last.subtree(full)...)
			continue
		}

		err := s.visit(fd, name, full, now, tracked)
		mayVanish := !s.frozen || s.tree != nil
		if mayVanish && isVanished(err) {
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *scan) visit(fd int, name, full string, now time.Time, tracked bool) error {
	if s.tree.omits(full) {
		return nil
	}
	s.tracker.visit()
	st, err := statAt(fd, name, 0)
	if err != nil {
		return pathError("stat", full, err)
	}
	if st.mode&unix.S_IFMT == unix.S_IFDIR && s.tree.omitsDir(fd, name, full) {
		return nil
	}
	if st.mode&unix.S_IFMT == unix.S_IFSOCK {
		return nil // the process that owns a socket recreates it
	}
	e, err := s.entry(fd, name, full, st, now)
	if err != nil {
		return err
	}
	// Another file system that is mounted inside a volume is not part of the volume. A btrfs
	// subvolume is part of it, although the subvolume has its own device number.
	if !e.isDir() || st.mountRoot && st.device != s.device {
		s.entries = append(s.entries, e)
		return nil
	}
	dirFD, err := unix.Openat(fd, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return pathError("open", full, err)
	}
	s.entries = append(s.entries, e)

	old := s.last.get(full)
	isKnown := old.isDir() && old.seen.inode == st.inode
	tracked = tracked && isKnown && s.tracker.Of(full) != watch.Replaced
	if !tracked {
		s.watch(dirFD, full)
		s.recheck(dirFD, e)
	}
	return s.walkDir(dirFD, full, tracked)
}

// entry returns the entry for a file that was statted after now. It reuses the previous entry if
// the file is unchanged.
func (s *scan) entry(fd int, name, full string, st status, now time.Time) (*entry, error) {
	old := s.last.get(full)
	if st.mode&unix.S_IFMT == unix.S_IFREG && st.links > 1 {
		s.tracker.addLink(fileID{st.device, st.inode}, full)
		if first, ok := s.links[fileID{st.device, st.inode}]; ok {
			if old != nil && old.link == first {
				return old, nil
			}
			s.dirty = true
			s.changed = true
			return &entry{path: full, mode: unix.S_IFREG, link: first}, nil
		}
		s.links[fileID{st.device, st.inode}] = full
	}
	if old != nil && old.link == "" && old.trusted && old.seen == st.stamp && (!old.regular() || s.dst == nil || old.sameContent(s.remote.get(full))) {
		return old, nil
	}
	s.dirty = true
	e := &entry{path: full, mode: st.mode, uid: st.uid, gid: st.gid, mtime: st.mtime, seen: st.stamp}
	var err error
	switch st.mode & unix.S_IFMT {
	case unix.S_IFREG:
		now = time.Now()
		err = s.file(fd, name, e)
	case unix.S_IFLNK:
		e.target, err = readLink(fd, name)
	case unix.S_IFCHR, unix.S_IFBLK:
		e.device = st.rdev
	}
	if err == nil && !e.regular() {
		e.xattrs, err = readAttributes(pathAt(fd, name))
	}
	if err != nil {
		return nil, pathError("read", full, err)
	}
	e.trusted = e.seen.settledAt(now) && (!s.frozen || !e.regular())
	s.changed = s.changed || !e.same(old)
	return e, nil
}
