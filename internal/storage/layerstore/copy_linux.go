package layerstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/beneath"
)

// timeResolution is that of the coarsest file system. A second write within it may leave a file's times as
// they are.
const timeResolution = 2 * time.Second

// localAttributes refer to the inodes or the labels of one mount.
var localAttributes = []string{
	"trusted.overlay.origin", "trusted.overlay.impure", "trusted.overlay.nlink", "trusted.overlay.upper", "trusted.overlay.uuid",
	"security.selinux",
}

// A pass is one walk of the source.
type pass struct {
	ctx     context.Context
	root    *os.File // of the destination
	settled time.Time
	earlier map[string]stamp
	copied  map[string]stamp
	names   map[uint64]string // the first name of each inode that has several
}

func (c *Copy) run(ctx context.Context, isLive bool) error {
	from, err := os.Open(c.from)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.Open(c.to)
	if err != nil {
		return err
	}
	defer to.Close()

	p := &pass{ctx: ctx, root: to, settled: time.Now().Add(-timeResolution), earlier: c.copied, copied: map[string]stamp{}, names: map[uint64]string{}}
	c.copied = nil
	if isLive {
		// A write to a mapped page changes the file's times only if the page was clean.
		if err := unix.Syncfs(int(from.Fd())); err != nil {
			return err
		}
	}

	if err := p.copyDir(from, to, ""); err != nil {
		return err
	}
	if err := unix.Syncfs(int(to.Fd())); err != nil {
		return err
	}
	c.copied = p.copied
	return nil
}

// pathOf returns a name that leads to the open file itself, even if that is a link.
func pathOf(f *os.File) string { return "/proc/self/fd/" + strconv.Itoa(int(f.Fd())) }

// pin opens an entry without following it, and without the effects that opening a device has.
func pin(dir *os.File, name string) (*os.File, error) {
	return os.OpenFile(beneath.PathAt(int(dir.Fd()), name), unix.O_PATH|unix.O_NOFOLLOW, 0)
}

func (p *pass) copyDir(from, to *os.File, dir string) error {
	entries, err := os.ReadDir(pathOf(from))
	if ignoreMissing(err) != nil {
		return err
	}

	exists := map[string]bool{}
	for _, entry := range entries {
		if err := p.ctx.Err(); err != nil {
			return err
		}
		source, err := pin(from, entry.Name())
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}

		exists[entry.Name()] = true
		err = p.copyEntry(source, to, path.Join(dir, entry.Name()))
		source.Close()
		if err != nil {
			return err
		}
	}

	stale, err := os.ReadDir(pathOf(to))
	if err != nil {
		return err
	}
	for _, entry := range stale {
		if exists[entry.Name()] {
			continue
		}
		if err := os.RemoveAll(beneath.PathAt(int(to.Fd()), entry.Name())); err != nil {
			return err
		}
	}
	return copyMetadata(from, to)
}

func (p *pass) copyEntry(source, dir *os.File, name string) error {
	var stat unix.Stat_t
	if err := unix.Fstat(int(source.Fd()), &stat); err != nil {
		return err
	}
	base := path.Base(name)
	target := beneath.PathAt(int(dir.Fd()), base)
	existing, missing := os.Lstat(target)

	kind := stat.Mode & unix.S_IFMT
	if kind == unix.S_IFREG && stat.Nlink > 1 {
		if first, known := p.names[stat.Ino]; known {
			return p.link(first, dir, base)
		}
		p.names[stat.Ino] = name
	}
	if kind == unix.S_IFREG {
		now := stamp{inode: stat.Ino, changed: time.Unix(stat.Ctim.Unix())}
		if now.changed.Before(p.settled) {
			p.copied[name] = now
		}
		if p.earlier[name] == now && missing == nil {
			return nil
		}
	}

	keepsDir := kind == unix.S_IFDIR && missing == nil && existing.IsDir()
	if !keepsDir {
		if err := create(source, &stat, target); err != nil {
			return fmt.Errorf("%s: %w", beneath.QuotePath(name), err)
		}
	}
	created, err := pin(dir, base)
	if err != nil {
		return err
	}
	defer created.Close()

	if kind == unix.S_IFDIR {
		return p.copyDir(source, created, name)
	}
	return copyMetadata(source, created)
}

// link gives another name to a file that this pass has visited.
func (p *pass) link(first string, dir *os.File, name string) error {
	if err := os.RemoveAll(beneath.PathAt(int(dir.Fd()), name)); err != nil {
		return err
	}
	return unix.Linkat(int(p.root.Fd()), first, int(dir.Fd()), name, 0)
}

// create replaces target by an entry with the type and the content of source.
func create(source *os.File, stat *unix.Stat_t, target string) error {
	if err := os.RemoveAll(target); err != nil {
		return err
	}

	switch stat.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		return os.Mkdir(target, 0o700)
	case unix.S_IFREG:
		return copyContent(pathOf(source), target)
	case unix.S_IFLNK:
		text := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(int(source.Fd()), "", text)
		if err != nil {
			return err
		}
		return os.Symlink(string(text[:n]), target)
	default: // a whiteout is a character device
		return unix.Mknod(target, stat.Mode, int(stat.Rdev))
	}
}

// copyContent keeps the holes of a file.
func copyContent(source, target string) (err error) {
	from, err := os.Open(source)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.OpenFile(target, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Close()) }()

	size, err := from.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	for offset := int64(0); offset < size; {
		offset, err = copyExtent(from, to, offset)
		if errors.Is(err, unix.ENXIO) { // no more data
			break
		}
		if err != nil {
			return err
		}
	}
	return to.Truncate(size)
}

// copyExtent copies the first data after offset, and returns its end.
func copyExtent(from, to *os.File, offset int64) (end int64, _ error) {
	start, err := from.Seek(offset, unix.SEEK_DATA)
	if err != nil {
		return 0, err
	}
	end, err = from.Seek(start, unix.SEEK_HOLE)
	if err != nil {
		return 0, err
	}

	for _, f := range []*os.File{from, to} {
		if _, err := f.Seek(start, io.SeekStart); err != nil {
			return 0, err
		}
	}
	_, err = io.Copy(to, io.LimitReader(from, end-start))
	return end, err
}

// copyMetadata sets the owner first, because that clears the setuid bit and the capabilities.
func copyMetadata(from, to *os.File) error {
	var stat unix.Stat_t
	if err := unix.Fstat(int(from.Fd()), &stat); err != nil {
		return err
	}
	if err := unix.Fchownat(int(to.Fd()), "", int(stat.Uid), int(stat.Gid), unix.AT_EMPTY_PATH); err != nil {
		return err
	}

	if stat.Mode&unix.S_IFMT != unix.S_IFLNK {
		if err := copyAttributes(pathOf(from), pathOf(to)); err != nil {
			return err
		}
		if err := unix.Chmod(pathOf(to), stat.Mode&^unix.S_IFMT); err != nil {
			return err
		}
	}
	return unix.UtimesNano(pathOf(to), []unix.Timespec{stat.Atim, stat.Mtim})
}

func copyAttributes(from, to string) error {
	names, err := listAttributes(from)
	if err != nil {
		return err
	}
	existing, err := listAttributes(to)
	if err != nil {
		return err
	}

	for _, name := range existing {
		if slices.Contains(names, name) {
			continue
		}
		if err := unix.Removexattr(to, name); err != nil {
			return err
		}
	}
	for _, name := range names {
		value, err := readSized(func(b []byte) (int, error) { return unix.Getxattr(from, name, b) })
		if errors.Is(err, unix.ENODATA) { // removed meanwhile
			continue
		}
		if err == nil {
			err = unix.Setxattr(to, name, value, 0)
		}
		if err != nil {
			return fmt.Errorf("copy the attribute %q: %w", name, err)
		}
	}
	return nil
}

func listAttributes(file string) ([]string, error) {
	list, err := readSized(func(b []byte) (int, error) { return unix.Listxattr(file, b) })
	if errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	names := strings.Split(string(list), "\x00")
	return slices.DeleteFunc(names, func(name string) bool { return name == "" || slices.Contains(localAttributes, name) }), err
}

// readSized returns the result of a call that fails with ERANGE if its buffer is too small.
func readSized(call func([]byte) (int, error)) ([]byte, error) {
	const usual, limit = 256, 64 << 10
	buffer := make([]byte, usual)
	n, err := call(buffer)
	if errors.Is(err, unix.ERANGE) {
		buffer = make([]byte, limit)
		n, err = call(buffer)
	}
	return buffer[:max(n, 0)], err
}

// Measure returns the usage of an upper directory, which may change meanwhile.
func Measure(ctx context.Context, dir string) (Usage, error) {
	const blockSize = 512
	below := map[string]int64{}
	err := filepath.Walk(dir, func(file string, info fs.FileInfo, err error) error {
		if err != nil {
			return ignoreMissing(err)
		}

		bytes := info.Sys().(*syscall.Stat_t).Blocks * blockSize
		for name := path.Join("/", strings.TrimPrefix(file, dir)); name != "/"; {
			name = path.Dir(name)
			below[name] += bytes
		}
		return ctx.Err()
	})

	usage := Usage{Bytes: below["/"], Where: "/"}
	for name, bytes := range below {
		if bytes > usage.Bytes/2 && len(name) > len(usage.Where) {
			usage.Where = name
		}
	}
	return usage, err
}
