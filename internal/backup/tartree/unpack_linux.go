package tartree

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

	"github.com/skein-dev/skein/internal/storage/beneath"
)

// Options control an Unpacker.
type Options struct {
	// Limit is the number of bytes that may be written or reserved.
	Limit int64
	// Replace lets an entry replace an earlier one of the same name. Otherwise that is an error.
	Replace bool
	// SetAttributes sets the extended attributes of the entry name on the file at path, and must not
	// follow a symlink there. It is called only for entries that have some.
	SetAttributes func(path, name string, h *tar.Header) error
	// Notice reports metadata that could not be restored.
	Notice func(format string, args ...any)
}

// An Unpacker creates entries in a directory that nothing else uses. It never follows symlinks, so
// no entry can escape the directory. Names must be clean and local, and may exceed PATH_MAX. The
// directory itself is ".".
type Unpacker struct {
	opt        Options
	fd         int
	cachedFD   int      // the most recently used directory, or -1
	cachedName string   // its path
	remaining  int64    // bytes that may still be written
	written    int64    // bytes of file data
	file       *newFile // the regular file that is being written, or nil
	dirs       map[string]*tar.Header
}

// NewUnpacker returns an Unpacker for dir, which must not be a symlink.
func NewUnpacker(dir string, opt Options) (*Unpacker, error) {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	return &Unpacker{opt: opt, fd: fd, cachedFD: -1, remaining: opt.Limit, dirs: map[string]*tar.Header{}}, nil
}

// Close releases the descriptors. It does not call FinishDirs.
func (u *Unpacker) Close() {
	if u.file != nil {
		_ = unix.Close(u.file.fd)
	}
	u.closeCached()
	_ = unix.Close(u.fd)
}

// Written returns the bytes of file data so far, excluding holes.
func (u *Unpacker) Written() int64 { return u.written }

func (u *Unpacker) closeCached() {
	if u.cachedFD >= 0 {
		_ = unix.Close(u.cachedFD)
		u.cachedFD = -1
	}
}

// parent opens the directory that contains name, and returns it with the base name.
func (u *Unpacker) parent(name string) (int, string, error) {
	dir := path.Dir(name)
	base := path.Base(name)
	if u.cachedFD >= 0 && u.cachedName == dir {
		return u.cachedFD, base, nil
	}
	u.closeCached()
	fd, err := beneath.Open(u.fd, dir, unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return -1, "", damaged("open parent directory of %s: %w", beneath.QuotePath(name), err)
	}
	u.cachedFD = fd
	u.cachedName = dir
	return fd, base, nil
}

func localErr(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &LocalError{&fs.PathError{Op: op, Path: beneath.QuotePath(name), Err: err}}
}

// Remove removes a file or a directory tree, if it exists. For "." it empties the root.
func (u *Unpacker) Remove(name string) error {
	defer u.closeCached()
	if u.dirs[name] != nil {
		maps.DeleteFunc(u.dirs, func(dir string, _ *tar.Header) bool {
			return name == "." || dir == name || strings.HasPrefix(dir, name+"/")
		})
	}
	dirFD, base, err := u.parent(name)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return nil
	}
	if err != nil {
		return err
	}
	if name != "." {
		return localErr("remove", name, os.RemoveAll(beneath.PathAt(dirFD, base)))
	}
	list, err := os.ReadDir(beneath.PathAt(dirFD, "."))
	for _, e := range list {
		err = errors.Join(err, os.RemoveAll(beneath.PathAt(dirFD, e.Name())))
	}
	return localErr("remove", name, err)
}

// prepare returns the parent directory and base name for a new file. With Options.Replace, it
// removes an existing file, but not a directory.
func (u *Unpacker) prepare(name string) (int, string, error) {
	dirFD, base, err := u.parent(name)
	if err != nil {
		return -1, "", err
	}
	if !u.opt.Replace {
		return dirFD, base, nil
	}

	err = unix.Unlinkat(dirFD, base, 0)
	if errors.Is(err, unix.EISDIR) {
		return -1, "", damaged("%s is both a directory and a file", beneath.QuotePath(name))
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return -1, "", localErr("replace", name, err)
	}
	return dirFD, base, nil
}

// Reserve counts n bytes against the limit.
func (u *Unpacker) Reserve(n int64) error {
	u.remaining -= n
	if u.remaining < 0 {
		return &LocalError{ErrNoRoom}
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

// minWriteback is the size from which the rest of a file is worth a request of its own.
const minWriteback = 256 << 10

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
		f.startWriteback()
	}
	return nil
}

func (f *newFile) startWriteback() {
	_ = unix.SyncFileRange(f.fd, f.flushed, f.end-f.flushed, unix.SYNC_FILE_RANGE_WRITE) // the sync reports errors
	f.flushed = f.end
}

// Create starts a regular file. Only Write may be called until FinishFile.
func (u *Unpacker) Create(name string) error {
	dirFD, base, err := u.parent(name)
	if err != nil {
		return err
	}

	const flags = unix.O_WRONLY | unix.O_CREAT | unix.O_EXCL | unix.O_CLOEXEC | unix.O_NOFOLLOW
	fd, err := unix.Openat(dirFD, base, flags, 0o600)
	if errors.Is(err, unix.EEXIST) {
		if dirFD, base, err = u.prepare(name); err != nil {
			return err
		}
		fd, err = unix.Openat(dirFD, base, flags, 0o600)
	}
	if err != nil {
		return localErr("create", name, err)
	}

	u.file = &newFile{fd: fd, name: name}
	return nil
}

// FinishFile closes the new file, and sets its size and metadata.
func (u *Unpacker) FinishFile(h *tar.Header) error {
	f := u.file
	u.file = nil

	var truncateErr error
	if f.end != h.Size {
		truncateErr = unix.Ftruncate(f.fd, h.Size)
	}
	finished := truncateErr == nil && f.finishPlain(h)
	if f.end-f.flushed >= minWriteback {
		f.startWriteback()
	}
	closeErr := unix.Close(f.fd)
	if err := errors.Join(truncateErr, closeErr); err != nil || finished {
		return localErr("write", f.name, err)
	}

	dirFD, base, err := u.parent(f.name)
	if err != nil {
		return err
	}
	return u.finish(dirFD, base, f.name, h)
}

// finishPlain is a faster Unpacker.finish for most files, which saves three lookups of the name. It reports false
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

// holeSize is the smallest run of zeros that becomes a hole.
const holeSize = 4 << 10

var zeros [holeSize]byte

// Write writes b at an offset of the new file, and leaves holes for blocks of zeros.
func (u *Unpacker) Write(b []byte, offset int64) error {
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
		if err := u.Reserve(int64(end - start)); err != nil {
			return err
		}
		if err := u.file.writeAt(b[start:end], offset+int64(start)); err != nil {
			return err
		}
		u.written += int64(end - start)
		start = skip(end, true)
	}
	return nil
}

// Link creates a hard link to an earlier entry.
func (u *Unpacker) Link(name, target string) error {
	from, err := beneath.Open(u.fd, path.Dir(target), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return damaged("%s is a hard link to missing file %s", beneath.QuotePath(name), beneath.QuotePath(target))
	}
	defer unix.Close(from)
	if name == target {
		return damaged("%s is a hard link to itself", beneath.QuotePath(name))
	}
	dirFD, base, err := u.prepare(name)
	if err != nil {
		return err
	}
	return localErr("link", name, unix.Linkat(from, path.Base(target), dirFD, base, 0))
}

var fileTypes = map[byte]uint32{tar.TypeFifo: unix.S_IFIFO, tar.TypeChar: unix.S_IFCHR, tar.TypeBlock: unix.S_IFBLK}

// Add creates a directory, a symlink, a pipe or a device.
func (u *Unpacker) Add(name string, h *tar.Header) error {
	if h.Typeflag == tar.TypeDir {
		if !hasAttributes(h) {
			h.PAXRecords = nil // the header is kept until the end, and they take most of its memory
		}
		u.dirs[name] = h
		if name == "." {
			return nil
		}
		dirFD, base, err := u.parent(name)
		if err != nil {
			return err
		}
		err = unix.Mkdirat(dirFD, base, 0o700)
		if errors.Is(err, unix.EEXIST) && u.opt.Replace {
			var st unix.Stat_t
			if err := unix.Fstatat(dirFD, base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR {
				return damaged("%s is both a file and a directory", beneath.QuotePath(name))
			}
			return nil
		}
		return localErr("create", name, err)
	}
	dirFD, base, err := u.prepare(name)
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
	return u.finish(dirFD, base, name, h)
}

// finish sets a file's owner, mode, attributes and times, in an order in which no step undoes an
// earlier one.
func (u *Unpacker) finish(dirFD int, base, name string, h *tar.Header) error {
	if err := unix.Fchownat(dirFD, base, h.Uid, h.Gid, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return localErr("chown", name, err)
	}
	if h.Typeflag != tar.TypeSymlink {
		if err := unix.Fchmodat(dirFD, base, uint32(h.Mode&0o7777), 0); err != nil {
			return localErr("chmod", name, err)
		}
	}
	if hasAttributes(h) {
		if err := u.opt.SetAttributes(beneath.PathAt(dirFD, base), name, h); err != nil {
			return localErr("restore", name, err)
		}
	}
	return localErr("set the time of", name, u.setTime(dirFD, base, name, h.ModTime))
}

// setTime sets the modification time. It adds a notice if the time is outside the file system's
// range.
func (u *Unpacker) setTime(dirFD int, base, name string, mtime time.Time) error {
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
		u.opt.Notice("%s: the file system cannot store its modification time %s", beneath.QuotePath(name), mtime.UTC().Format(time.DateOnly))
	}
	return nil
}

// FinishDirs applies the metadata of all directories, deepest first, once their contents are in
// place.
func (u *Unpacker) FinishDirs() error {
	names := make([]string, 0, len(u.dirs))
	for name := range u.dirs {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range slices.Backward(names) {
		dirFD := u.fd
		base := "."
		if name != "." {
			var err error
			if dirFD, base, err = u.parent(name); err != nil {
				return err
			}
		}
		if err := u.finish(dirFD, base, name, u.dirs[name]); err != nil {
			return err
		}
	}
	return nil
}
