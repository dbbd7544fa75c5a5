package replication

import (
	"context"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// A sink takes the content of files that the other side lacks.
type sink interface {
	// file begins a file. What it had is kept unless it is fresh, as far as size allows.
	file(path string, size int64, fresh bool) error
	// data gives a part of the file that was begun last; at is where it begins, at a block.
	data(at int64, b []byte) error
	// zero says that a part of it is zeros.
	zero(at, n int64) error
}

// A scan walks over a tree and makes its index. Files that have not changed since the last one
// are not opened. Names are only ever followed by descriptor: a container may turn any folder
// into a link at any moment.
type scan struct {
	last *index // of the same tree; nil: every file is read
	have *index // what the other side has; nil: nothing
	to   sink   // nil: nobody wants to have anything
	// frozen says that nobody writes meanwhile: what vanishes is an error then, and nothing is
	// written back, as that can take long.
	frozen bool

	ctx     context.Context // of run
	entries []*entry
	links   map[fileID]string // the first name of each file that has several
	device  uint64
	buf     []byte
	looked  bool // something is not as it was, or was read again; if not, the index is the last one
	differ  bool // it is of other content than the last one

	read   atomic.Int64  // bytes of files that were opened
	waited time.Duration // for the sink, and for the disk to write back
}

// A fileID identifies a file. Inode numbers repeat between btrfs subvolumes.
type fileID struct{ device, inode uint64 }

// run walks over the tree in a folder.
func (s *scan) run(ctx context.Context, dir string) (*index, error) {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	s.ctx, s.links, s.entries = ctx, map[fileID]string{}, nil
	if s.last != nil {
		s.entries = make([]*entry, 0, len(s.last.entries)+16)
	}
	st, err := statAt(fd, "", unix.AT_EMPTY_PATH)
	if err != nil {
		_ = unix.Close(fd)
		return nil, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	s.device = st.device
	top, err := s.entry(fd, "", "", st, time.Now())
	if err != nil {
		_ = unix.Close(fd)
		return nil, err
	}
	s.entries = append(s.entries, top)
	if err := s.folder(fd, ""); err != nil {
		return nil, err
	}
	if s.last == nil || len(s.last.entries) != len(s.entries) {
		// A name that has gone since its folder was looked at shows nowhere else. It may be in a folder
		// now that was read before.
		s.looked, s.differ = true, true
	}
	if !s.looked {
		return s.last, nil
	}
	x := newIndex(s.entries)
	if !s.differ {
		x.sum = s.last.sum
	}
	return x, nil
}

// folder walks over what is in a folder, and closes it.
func (s *scan) folder(fd int, at string) error {
	dir := os.NewFile(uintptr(fd), at) //nolint:gosec // a descriptor
	defer dir.Close()
	now := time.Now()
	names, err := dir.Readdirnames(-1)
	if err != nil {
		return named(at, err)
	}
	slices.Sort(names)
	for _, name := range names {
		if err := alive(s.ctx); err != nil {
			return err
		}
		full := name
		if at != "" {
			full = at + "/" + name
		}
		if err := s.name(fd, name, full, now); err != nil && (s.frozen || !gone(err)) {
			return err
		}
	}
	return nil
}

func (s *scan) name(fd int, name, full string, now time.Time) error {
	st, err := statAt(fd, name, 0)
	if err != nil {
		return pathError("stat", full, err)
	}
	if st.mode&unix.S_IFMT == unix.S_IFSOCK {
		return nil // of a process: it makes it anew
	}
	e, err := s.entry(fd, name, full, st, now)
	if err != nil {
		return err
	}
	// Another file system that is mounted in a volume is not part of it. A btrfs subvolume is,
	// although it has a device number of its own.
	if !e.folder() || st.mountRoot && st.device != s.device {
		s.entries = append(s.entries, e)
		return nil
	}
	in, err := unix.Openat(fd, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return pathError("open", full, err)
	}
	s.entries = append(s.entries, e)
	return s.folder(in, full)
}

// entry makes the entry of a file that was looked at after now, or takes that of last time.
func (s *scan) entry(fd int, name, full string, st status, now time.Time) (*entry, error) {
	old := s.last.get(full)
	if st.mode&unix.S_IFMT == unix.S_IFREG && st.links > 1 {
		if first, ok := s.links[fileID{st.device, st.inode}]; ok {
			if old != nil && old.link == first {
				return old, nil
			}
			s.looked, s.differ = true, true
			return &entry{path: full, mode: unix.S_IFREG, link: first}, nil
		}
		s.links[fileID{st.device, st.inode}] = full
	}
	if old != nil && old.link == "" && old.trusted && old.seen == st.stamp && (!old.regular() || s.to == nil || old.sameContent(s.have.get(full))) {
		return old, nil
	}
	s.looked = true
	e := &entry{path: full, mode: st.mode, uid: st.uid, gid: st.gid, mtime: st.mtime, seen: st.stamp}
	var err error
	switch st.mode & unix.S_IFMT {
	case unix.S_IFREG:
		now = time.Now()
		err = s.file(fd, name, e)
	case unix.S_IFLNK:
		e.target, err = readLink(fd, name)
	case unix.S_IFCHR, unix.S_IFBLK:
		e.device = st.special
	}
	if err == nil {
		e.xattrs, err = readAttributes(inFolder(fd, name))
	}
	if err != nil {
		return nil, pathError("read", full, err)
	}
	e.trusted = e.seen.settledAt(now) && (!s.frozen || !e.regular())
	s.differ = s.differ || !e.same(old)
	return e, nil
}
