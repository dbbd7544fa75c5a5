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

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// A tree is a folder that archives are unpacked in. Names are never followed through links, so
// that none in an archive leads out of it.
type tree struct {
	fd      int
	in      int    // the folder that was written to last
	inName  string // of it
	left    int64  // bytes that may still be written
	folders map[string]*tar.Header
	notice  func(format string, args ...any) // reports metadata that could not be restored
}

func openTree(dir string, limit int64) (*tree, error) {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	return &tree{fd: fd, in: -1, left: limit, folders: map[string]*tar.Header{}}, nil
}

func (t *tree) close() {
	t.leave()
	_ = unix.Close(t.fd)
}

func (t *tree) leave() {
	if t.in >= 0 {
		_ = unix.Close(t.in)
		t.in = -1
	}
}

// parent opens the folder that a name is in, and returns the rest of the name.
func (t *tree) parent(name string) (int, string, error) {
	dir, base := path.Dir(name), path.Base(name)
	if t.in >= 0 && t.inName == dir {
		return t.in, base, nil
	}
	t.leave()
	fd, err := disk.OpenBeneath(t.fd, dir, unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return -1, "", damaged("%s is in no folder: %w", disk.QuotePath(name), err)
	}
	t.in, t.inName = fd, dir
	return fd, base, nil
}

func here(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &localError{&fs.PathError{Op: op, Path: disk.QuotePath(name), Err: err}}
}

// remove removes a file or a directory tree, if it exists. For "." it empties the root.
func (t *tree) remove(name string) error {
	defer t.leave()
	if t.folders[name] != nil {
		maps.DeleteFunc(t.folders, func(dir string, _ *tar.Header) bool {
			return name == "." || dir == name || strings.HasPrefix(dir, name+"/")
		})
	}
	in, base, err := t.parent(name)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return nil
	}
	if err != nil {
		return err
	}
	if name != "." {
		return here("remove", name, os.RemoveAll(disk.PathAt(in, base)))
	}
	list, err := os.ReadDir(disk.PathAt(in, "."))
	for _, e := range list {
		err = errors.Join(err, os.RemoveAll(disk.PathAt(in, e.Name())))
	}
	return here("remove", name, err)
}

// place prepares the place of a new file. One that is there gives way, a folder does not.
func (t *tree) place(name string) (int, string, error) {
	in, base, err := t.parent(name)
	if err != nil {
		return -1, "", err
	}
	err = unix.Unlinkat(in, base, 0)
	if errors.Is(err, unix.EISDIR) {
		return -1, "", damaged("%s is a folder and a file", disk.QuotePath(name))
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return -1, "", here("replace", name, err)
	}
	return in, base, nil
}

// regular creates a regular file. fill passes its data to write.
func (t *tree) regular(name string, h *tar.Header, fill func(write func(b []byte, offset int64) error) error) error {
	in, base, err := t.place(name)
	if err != nil {
		return err
	}
	fd, err := unix.Openat(in, base, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return here("create", name, err)
	}
	f := os.NewFile(uintptr(fd), disk.QuotePath(name))
	err = fill(func(b []byte, offset int64) error { return t.write(f, b, offset) })
	if err == nil {
		err = here("write", name, f.Truncate(h.Size))
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return t.finish(in, base, name, h)
}

// holeSize is how much has to be zero to become a hole.
const holeSize = 4 << 10

// write writes b at an offset of a new file, and leaves holes for blocks of zeros.
func (t *tree) write(f *os.File, b []byte, offset int64) error {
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
		if t.left -= int64(end - start); t.left < 0 {
			return &localError{ErrNoRoom}
		}
		if _, err := f.WriteAt(b[start:end], offset+int64(start)); err != nil {
			return &localError{err}
		}
		start = skip(end, true)
	}
	return nil
}

// ErrNoRoom says that an archive holds more than the limit.
var ErrNoRoom = errors.New("there is not enough room for the data")

func (t *tree) link(name, target string) error {
	from, err := disk.OpenBeneath(t.fd, path.Dir(target), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return damaged("%s is a link to %s, which is not there", disk.QuotePath(name), disk.QuotePath(target))
	}
	defer unix.Close(from)
	if name == target {
		return damaged("%s is a link to itself", disk.QuotePath(name))
	}
	in, base, err := t.place(name)
	if err != nil {
		return err
	}
	return here("link", name, unix.Linkat(from, path.Base(target), in, base, 0))
}

var modeOf = map[byte]uint32{tar.TypeFifo: unix.S_IFIFO, tar.TypeChar: unix.S_IFCHR, tar.TypeBlock: unix.S_IFBLK}

func (t *tree) other(name string, h *tar.Header) error {
	if h.Typeflag == tar.TypeDir {
		t.folders[name] = h
		if name == "." {
			return nil
		}
		in, base, err := t.parent(name)
		if err != nil {
			return err
		}
		err = unix.Mkdirat(in, base, 0o700)
		if errors.Is(err, unix.EEXIST) {
			var st unix.Stat_t
			if err := unix.Fstatat(in, base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR {
				return damaged("%s is a file and a folder", disk.QuotePath(name))
			}
			return nil
		}
		return here("create", name, err)
	}
	in, base, err := t.place(name)
	if err != nil {
		return err
	}
	if h.Typeflag == tar.TypeSymlink {
		err = unix.Symlinkat(h.Linkname, in, base)
	} else {
		if h.Devmajor < 0 || h.Devmajor > 1<<12-1 || h.Devminor < 0 || h.Devminor > 1<<20-1 {
			return damaged("%d:%d is no device", h.Devmajor, h.Devminor)
		}
		err = unix.Mknodat(in, base, modeOf[h.Typeflag]|0o600, int(unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor)))) //nolint:gosec // bounded above
	}
	if err != nil {
		return here("create", name, err)
	}
	return t.finish(in, base, name, h)
}

// finish gives a file its owner, mode, attributes and times, in the order in which none of
// them takes another away.
func (t *tree) finish(in int, base, name string, h *tar.Header) error {
	if err := unix.Fchownat(in, base, h.Uid, h.Gid, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return here("chown", name, err)
	}
	if h.Typeflag != tar.TypeSymlink {
		if err := unix.Fchmodat(in, base, uint32(h.Mode&0o7777), 0); err != nil { //nolint:gosec // twelve bits
			return here("chmod", name, err)
		}
	}
	for _, a := range attributesOf(h) {
		err := xattr.Set(disk.PathAt(in, base), a)
		if unsupported := (*xattr.UnsupportedError)(nil); !errors.As(err, &unsupported) {
			if err != nil {
				return here("restore", name, err)
			}
		} else if a.Name != xattr.FSGroup {
			t.notice("%s: %v", disk.QuotePath(name), err)
		}
	}
	return here("set the time of", name, t.setTime(in, base, name, h.ModTime))
}

// setTime sets the modification time, and reports one that is outside the file system's range.
func (t *tree) setTime(in int, base, name string, mtime time.Time) error {
	// Not UnixNano, which only covers the years 1678 to 2262.
	when, err := unix.TimeToTimespec(mtime)
	if err == nil {
		err = unix.UtimesNanoAt(in, base, []unix.Timespec{when, when}, unix.AT_SYMLINK_NOFOLLOW)
	}
	if err != nil || math.MinInt32 <= when.Sec && when.Sec <= math.MaxInt32 {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstatat(in, base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	if st.Mtim.Sec != when.Sec {
		t.notice("%s: the file system cannot store its modification time %s", disk.QuotePath(name), mtime.UTC().Format(time.DateOnly))
	}
	return nil
}

// settle gives folders what is theirs, as all in them is there: the innermost first.
func (t *tree) settle() error {
	names := make([]string, 0, len(t.folders))
	for name := range t.folders {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range slices.Backward(names) {
		in, base := t.fd, "."
		if name != "." {
			var err error
			if in, base, err = t.parent(name); err != nil {
				return err
			}
		}
		if err := t.finish(in, base, name, t.folders[name]); err != nil {
			return err
		}
	}
	return nil
}
