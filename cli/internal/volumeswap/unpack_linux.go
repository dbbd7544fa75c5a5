package volumeswap

import (
	"archive/tar"
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/cli/internal/volumearchive"
	"github.com/skein-dev/skein/internal/backup/tarcopy"
)

// dataDir is the directory of a volume archive that has the files.
const dataDir = "data"

var unescapeAttribute = strings.NewReplacer("%25", "%", "%3D", "=")

// Unpack writes the files of a volume archive into an empty directory, with their numeric owners, modes,
// times, links, holes and extended attributes. It reads the archive to its end. warn receives each kind
// of attribute that the file system cannot store.
func Unpack(archive io.Reader, dir string, warn func(string)) error {
	plain, err := zstd.NewReader(archive, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer plain.Close()

	root, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	u := &unpacker{root: root, warn: warn, warned: map[string]bool{}}
	defer u.closeParent()
	if err := u.readAll(tarcopy.NewReader(bufio.NewReaderSize(plain, 256<<10))); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, plain); err != nil {
		return err
	}
	return u.finishDirs()
}

// An unpacker creates each file relative to its parent directory, and follows no link. That also works for
// paths beyond PATH_MAX.
type unpacker struct {
	root   *os.File
	warn   func(string)
	warned map[string]bool // by attribute

	parent     *os.File // of the last entry
	parentPath string
	dirs       []*tar.Header // their attributes come last, or their files would inherit ACLs and change times
}

func (u *unpacker) readAll(in *tarcopy.Reader) error {
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if first, _, _ := strings.Cut(h.Name, "/"); first != dataDir {
			continue // the metadata and the checksums
		}

		if err := u.add(h, in); err != nil {
			return fmt.Errorf("write %.200q: %w", strings.TrimPrefix(h.Name, dataDir+"/"), err)
		}
	}
}

// splitName returns the directory and the name of an entry in the volume. Both are "." for its root.
func splitName(entry string) (dir, name string, _ error) {
	entry = strings.TrimSuffix(entry, "/")
	if entry == dataDir {
		return ".", ".", nil
	}
	rel, ok := strings.CutPrefix(entry, dataDir+"/")
	if !ok || path.Clean(entry) != entry {
		return "", "", errors.New("invalid name")
	}
	return path.Dir(rel), path.Base(rel), nil
}

func (u *unpacker) openDir(dir string) (*os.File, error) {
	from := u.root
	for element := range strings.SplitSeq(dir, "/") {
		fd, err := unix.Openat(int(from.Fd()), element, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if from != u.root {
			from.Close()
		}
		if err != nil {
			return nil, err
		}
		from = os.NewFile(uintptr(fd), element)
	}
	return from, nil
}

// locate returns the parent of an entry, which stays open until the next call, and its name there.
func (u *unpacker) locate(entry string) (parent int, name string, _ error) {
	dir, name, err := splitName(entry)
	if err != nil {
		return 0, "", err
	}
	if u.parent == nil || u.parentPath != dir {
		u.closeParent()
		u.parent, err = u.openDir(dir)
		if err != nil {
			return 0, "", err
		}
		u.parentPath = dir
	}
	return int(u.parent.Fd()), name, nil
}

func (u *unpacker) closeParent() {
	if u.parent != nil {
		u.parent.Close()
		u.parent = nil
	}
}

var deviceTypes = map[byte]uint32{tar.TypeFifo: unix.S_IFIFO, tar.TypeChar: unix.S_IFCHR, tar.TypeBlock: unix.S_IFBLK}

func (u *unpacker) add(h *tar.Header, in *tarcopy.Reader) error {
	parent, name, err := u.locate(h.Name)
	if err != nil {
		return err
	}

	switch h.Typeflag {
	case tar.TypeDir:
		u.dirs = append(u.dirs, h)
		if name == "." {
			return nil
		}
		return unix.Mkdirat(parent, name, 0o700)
	case tar.TypeLink:
		return u.link(h.Linkname, parent, name)
	case tar.TypeReg:
		err = writeFile(parent, name, in)
	case tar.TypeSymlink:
		err = unix.Symlinkat(h.Linkname, parent, name)
	default:
		err = unix.Mknodat(parent, name, deviceTypes[h.Typeflag]|0o600, int(unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor))))
	}
	if err != nil {
		return err
	}
	return u.setAttributes(parent, name, h)
}

func writeFile(parent int, name string, in *tarcopy.Reader) error {
	fd, err := unix.Openat(parent, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	return in.WriteFile(os.NewFile(uintptr(fd), name))
}

func (u *unpacker) link(target string, parent int, name string) error {
	dir, targetName, err := splitName(target)
	if err != nil {
		return err
	}
	from, err := u.openDir(dir)
	if err != nil {
		return err
	}
	defer from.Close()
	return unix.Linkat(int(from.Fd()), targetName, parent, name, 0)
}

func (u *unpacker) finishDirs() error {
	for _, h := range slices.Backward(u.dirs) {
		parent, name, err := u.locate(h.Name)
		if err == nil {
			err = u.setAttributes(parent, name, h)
		}
		if err != nil {
			return fmt.Errorf("write %.200q: %w", strings.TrimPrefix(h.Name, dataDir+"/"), err)
		}
	}
	return nil
}

// setAttributes sets the owner first, because that clears the setuid bit and capabilities.
func (u *unpacker) setAttributes(parent int, name string, h *tar.Header) error {
	if err := unix.Fchownat(parent, name, h.Uid, h.Gid, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return fmt.Errorf("set the owner: %w", err)
	}
	if err := u.setExtended("/proc/self/fd/"+strconv.Itoa(parent)+"/"+name, h); err != nil {
		return err
	}
	if h.Typeflag != tar.TypeSymlink {
		if err := unix.Fchmodat(parent, name, uint32(h.Mode&0o7777), 0); err != nil {
			return fmt.Errorf("set the mode: %w", err)
		}
	}

	modified, err := unix.TimeToTimespec(h.ModTime)
	if err != nil {
		return err
	}
	return unix.UtimesNanoAt(parent, name, []unix.Timespec{modified, modified}, unix.AT_SYMLINK_NOFOLLOW)
}

func (u *unpacker) setExtended(file string, h *tar.Header) error {
	for _, key := range slices.Sorted(maps.Keys(h.PAXRecords)) {
		name, ok := strings.CutPrefix(key, volumearchive.AttributePrefix)
		name = unescapeAttribute.Replace(name)
		belongsToNode := strings.HasPrefix(name, "trusted.skein.") || name == "security.selinux"
		if !ok || belongsToNode {
			continue
		}

		err := unix.Lsetxattr(file, name, []byte(h.PAXRecords[key]), 0)
		controlsAccess := name == "security.capability" || strings.HasPrefix(name, "system.")
		switch {
		case err == nil:
		case controlsAccess || !errors.Is(err, unix.ENOTSUP):
			return fmt.Errorf("set extended attribute %q: %w", name, err)
		case !u.warned[name]:
			u.warned[name] = true
			u.warn(fmt.Sprintf("the file system cannot store extended attribute %q", name))
		}
	}
	return nil
}
