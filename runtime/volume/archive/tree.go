package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"math"
	"os"
	"path"
	"slices"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// tree is a directory that archives are unpacked into. It never follows symlinks, so no entry can
// escape it.
type tree struct {
	fd         int
	cachedFD   int      // the most recently used directory, or -1
	cachedName string   // its path
	remaining  int64    // bytes that may still be written
	written    int64    // bytes of file data
	file       *newFile // the regular file that is being written, or nil
	dirs       map[string]*tar.Header
	notice     func(format string, args ...any) // reports metadata that could not be restored
}

func openTree(dir string, limit int64) (*tree, error) {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	return &tree{fd: fd, cachedFD: -1, remaining: limit, dirs: map[string]*tar.Header{}}, nil
}

func (t *tree) close() {
	if t.file != nil {
		_ = unix.Close(t.file.fd)
	}
	t.closeCached()
	_ = unix.Close(t.fd)
}

func (t *tree) closeCached() {
	if t.cachedFD >= 0 {
		_ = unix.Close(t.cachedFD)
		t.cachedFD = -1
	}
}

// parent opens the directory that contains name, and returns it with the base name.
func (t *tree) parent(name string) (int, string, error) {
	dir := path.Dir(name)
	base := path.Base(name)
	if t.cachedFD >= 0 && t.cachedName == dir {
		return t.cachedFD, base, nil
	}
	t.closeCached()
	fd, err := disk.OpenBeneath(t.fd, dir, unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return -1, "", damaged("open parent directory of %s: %w", disk.QuotePath(name), err)
	}
	t.cachedFD = fd
	t.cachedName = dir
	return fd, base, nil
}

func localErr(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &localError{&fs.PathError{Op: op, Path: disk.QuotePath(name), Err: err}}
}

// remove removes a file or a directory tree, if it exists. For "." it empties the root.
func (t *tree) remove(name string) error {
	defer t.closeCached()
	if t.dirs[name] != nil {
		maps.DeleteFunc(t.dirs, func(dir string, _ *tar.Header) bool {
			return name == "." || dir == name || strings.HasPrefix(dir, name+"/")
		})
	}
	dirFD, base, err := t.parent(name)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return nil
	}
	if err != nil {
		return err
	}
	if name != "." {
		return localErr("remove", name, os.RemoveAll(disk.PathAt(dirFD, base)))
	}
	list, err := os.ReadDir(disk.PathAt(dirFD, "."))
	for _, e := range list {
		err = errors.Join(err, os.RemoveAll(disk.PathAt(dirFD, e.Name())))
	}
	return localErr("remove", name, err)
}

// prepare returns the parent directory and base name for a new file. It removes an existing file,
// but not a directory.
func (t *tree) prepare(name string) (int, string, error) {
	dirFD, base, err := t.parent(name)
	if err != nil {
		return -1, "", err
	}
	err = unix.Unlinkat(dirFD, base, 0)
	if errors.Is(err, unix.EISDIR) {
		return -1, "", damaged("%s is both a directory and a file", disk.QuotePath(name))
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return -1, "", localErr("replace", name, err)
	}
	return dirFD, base, nil
}

// take counts n bytes against the limit.
func (t *tree) take(n int64) error {
	t.remaining -= n
	if t.remaining < 0 {
		return &localError{ErrNoRoom}
	}
	return nil
}

// A newFile is a regular file that is written in ascending order.
type newFile struct {
	fd      int
	name    string
	end     int64 // of the last write
	flushed int64 // the offset up to which writeback has been started
}

// writebackSize is how much of a file is sent to the disk at once. The disk then works during the
// restore, and not only in the sync at its end.
const writebackSize = 8 << 20

func (f *newFile) writeAt(b []byte, offset int64) error {
	for len(b) > 0 {
		n, err := unix.Pwrite(f.fd, b, offset)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return localErr("write", f.name, err)
		}
		b = b[n:]
		offset += int64(n)
	}

	f.end = offset
	if f.end-f.flushed >= writebackSize {
		_ = unix.SyncFileRange(f.fd, f.flushed, f.end-f.flushed, unix.SYNC_FILE_RANGE_WRITE) // the sync reports errors
		f.flushed = f.end
	}
	return nil
}

// create starts a regular file. Only write may be called until finishFile.
func (t *tree) create(name string) error {
	dirFD, base, err := t.parent(name)
	if err != nil {
		return err
	}

	const flags = unix.O_WRONLY | unix.O_CREAT | unix.O_EXCL | unix.O_CLOEXEC | unix.O_NOFOLLOW
	fd, err := unix.Openat(dirFD, base, flags, 0o600)
	if errors.Is(err, unix.EEXIST) {
		if dirFD, base, err = t.prepare(name); err != nil {
			return err
		}
		fd, err = unix.Openat(dirFD, base, flags, 0o600)
	}
	if err != nil {
		return localErr("create", name, err)
	}

	t.file = &newFile{fd: fd, name: name}
	return nil
}

// finishFile closes the new file, and sets its size and metadata.
func (t *tree) finishFile(h *tar.Header) error {
	f := t.file
	t.file = nil

	var truncateErr error
	if f.end != h.Size {
		truncateErr = unix.Ftruncate(f.fd, h.Size)
	}
	finished := truncateErr == nil && f.finishPlain(h)
	closeErr := unix.Close(f.fd)
	if err := errors.Join(truncateErr, closeErr); err != nil || finished {
		return localErr("write", f.name, err)
	}

	dirFD, base, err := t.parent(f.name)
	if err != nil {
		return err
	}
	return t.finish(dirFD, base, f.name, h)
}

// finishPlain is a faster tree.finish for most files, which saves three lookups of the name. It reports false
// if that is still needed, also to report an error.
func (f *newFile) finishPlain(h *tar.Header) bool {
	seconds := h.ModTime.Unix()
	if hasAttributes(h) || seconds < 0 || seconds > math.MaxInt32 {
		return false
	}

	var st unix.Stat_t
	if unix.Fstat(f.fd, &st) != nil {
		return false
	}
	hasOwner := int(st.Uid) == h.Uid && int(st.Gid) == h.Gid
	if !hasOwner && unix.Fchown(f.fd, h.Uid, h.Gid) != nil {
		return false
	}
	if unix.Fchmod(f.fd, uint32(h.Mode&0o7777)) != nil {
		return false
	}

	// A null path selects the descriptor, as in futimens, which package unix lacks.
	modified := unix.NsecToTimespec(h.ModTime.UnixNano())
	times := [2]unix.Timespec{modified, modified}
	_, _, errno := unix.Syscall6(unix.SYS_UTIMENSAT, uintptr(f.fd), 0, uintptr(unsafe.Pointer(&times)), 0, 0, 0)
	return errno == 0
}

func hasAttributes(h *tar.Header) bool {
	for key := range h.PAXRecords {
		if strings.HasPrefix(key, attributePrefix) {
			return true
		}
	}
	return false
}

// holeSize is the smallest run of zeros that becomes a hole.
const holeSize = 4 << 10

// write writes b at an offset of the new file, and leaves holes for blocks of zeros.
func (t *tree) write(b []byte, offset int64) error {
	// skip returns the end of the run of zero or non-zero blocks that starts at from.
	skip := func(from int, zero bool) int {
		for from < len(b) {
			block := b[from:min(from+holeSize, len(b))]
			if bytes.Equal(block, zeros[:len(block)]) != zero {
				break
			}
			from += len(block)
		}
		return from
	}
	for start := skip(0, true); start < len(b); {
		end := skip(start, false)
		if err := t.take(int64(end - start)); err != nil {
			return err
		}
		if err := t.file.writeAt(b[start:end], offset+int64(start)); err != nil {
			return err
		}
		t.written += int64(end - start)
		start = skip(end, true)
	}
	return nil
}

// ErrNoRoom means that an archive's contents exceed the limit.
var ErrNoRoom = errors.New("not enough space for the data")

func (t *tree) link(name, target string) error {
	from, err := disk.OpenBeneath(t.fd, path.Dir(target), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return damaged("%s is a hard link to missing file %s", disk.QuotePath(name), disk.QuotePath(target))
	}
	defer unix.Close(from)
	if name == target {
		return damaged("%s is a hard link to itself", disk.QuotePath(name))
	}
	dirFD, base, err := t.prepare(name)
	if err != nil {
		return err
	}
	return localErr("link", name, unix.Linkat(from, path.Base(target), dirFD, base, 0))
}

var fileTypes = map[byte]uint32{tar.TypeFifo: unix.S_IFIFO, tar.TypeChar: unix.S_IFCHR, tar.TypeBlock: unix.S_IFBLK}

func (t *tree) special(name string, h *tar.Header) error {
	if h.Typeflag == tar.TypeDir {
		if !hasAttributes(h) {
			h.PAXRecords = nil // the header is kept until the end, and they take most of its memory
		}
		t.dirs[name] = h
		if name == "." {
			return nil
		}
		dirFD, base, err := t.parent(name)
		if err != nil {
			return err
		}
		err = unix.Mkdirat(dirFD, base, 0o700)
		if errors.Is(err, unix.EEXIST) {
			var st unix.Stat_t
			if err := unix.Fstatat(dirFD, base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR {
				return damaged("%s is both a file and a directory", disk.QuotePath(name))
			}
			return nil
		}
		return localErr("create", name, err)
	}
	dirFD, base, err := t.prepare(name)
	if err != nil {
		return err
	}
	if h.Typeflag == tar.TypeSymlink {
		err = unix.Symlinkat(h.Linkname, dirFD, base)
	} else {
		if h.Devmajor < 0 || h.Devmajor > 1<<12-1 || h.Devminor < 0 || h.Devminor > 1<<20-1 {
			return damaged("invalid device number %d:%d", h.Devmajor, h.Devminor)
		}
		err = unix.Mknodat(dirFD, base, fileTypes[h.Typeflag]|0o600, int(unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor))))
	}
	if err != nil {
		return localErr("create", name, err)
	}
	return t.finish(dirFD, base, name, h)
}

// finish sets a file's owner, mode, attributes and times, in an order in which no step undoes an
// earlier one.
func (t *tree) finish(dirFD int, base, name string, h *tar.Header) error {
	if err := unix.Fchownat(dirFD, base, h.Uid, h.Gid, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return localErr("chown", name, err)
	}
	if h.Typeflag != tar.TypeSymlink {
		if err := unix.Fchmodat(dirFD, base, uint32(h.Mode&0o7777), 0); err != nil {
			return localErr("chmod", name, err)
		}
	}
	for _, a := range headerAttributes(h) {
		err := xattr.Set(disk.PathAt(dirFD, base), a)
		if unsupported := (*xattr.UnsupportedError)(nil); !errors.As(err, &unsupported) {
			if err != nil {
				return localErr("restore", name, err)
			}
		} else if a.Name != xattr.FSGroup {
			t.notice("%s: %v", disk.QuotePath(name), err)
		}
	}
	return localErr("set the time of", name, t.setTime(dirFD, base, name, h.ModTime))
}

// setTime sets the modification time. It adds a notice if the time is outside the file system's
// range.
func (t *tree) setTime(dirFD int, base, name string, mtime time.Time) error {
	// Not UnixNano, which only covers the years 1678 to 2262.
	ts, err := unix.TimeToTimespec(mtime)
	if err == nil {
		err = unix.UtimesNanoAt(dirFD, base, []unix.Timespec{ts, ts}, unix.AT_SYMLINK_NOFOLLOW)
	}
	if err != nil || math.MinInt32 <= ts.Sec && ts.Sec <= math.MaxInt32 {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstatat(dirFD, base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	if st.Mtim.Sec != ts.Sec {
		t.notice("%s: the file system cannot store its modification time %s", disk.QuotePath(name), mtime.UTC().Format(time.DateOnly))
	}
	return nil
}

// finishDirs applies the metadata of all directories, deepest first, once their contents are in
// place.
func (t *tree) finishDirs() error {
	names := make([]string, 0, len(t.dirs))
	for name := range t.dirs {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range slices.Backward(names) {
		dirFD := t.fd
		base := "."
		if name != "." {
			var err error
			if dirFD, base, err = t.parent(name); err != nil {
				return err
			}
		}
		if err := t.finish(dirFD, base, name, t.dirs[name]); err != nil {
			return err
		}
	}
	return nil
}
