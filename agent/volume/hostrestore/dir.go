package hostrestore

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// A dir is an open directory. Containers and users can write to the restored paths, so all changes are
// relative to one, and none follows a symbolic link.
type dir struct {
	fd   int
	name string // for messages
}

// A place is a name in a directory. It need not exist.
type place struct {
	dir  dir
	name string
}

const dirFlags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC

// The extended attributes with the POSIX ACLs of a directory.
const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

// openDir opens an absolute path without symbolic links.
func openDir(name string) (dir, error) {
	fd, err := disk.Openat2(unix.AT_FDCWD, name, &unix.OpenHow{Flags: dirFlags, Resolve: unix.RESOLVE_NO_SYMLINKS})
	return dir{fd, name}, pathError("open", name, err)
}

// openPlace opens the parent of an absolute path. The caller must close its directory.
func openPlace(name string) (place, error) {
	parent, err := openDir(path.Dir(name))
	return place{parent, path.Base(name)}, err
}

func pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: disk.QuotePath(name), Err: err}
}

// isMissing reports whether an error means that a path or one of its directories does not exist.
func isMissing(err error) bool { return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) }

func (d dir) close() { _ = unix.Close(d.fd) } // nothing was written through it

func (d dir) at(name string) place { return place{d, name} }

func (d dir) list() ([]fs.DirEntry, error) {
	entries, err := os.ReadDir(d.at(".").shortPath())
	return entries, pathError("list", d.name, errors.Unwrap(err))
}

func (d dir) syncFS() error { return pathError("sync", d.name, unix.Syncfs(d.fd)) }

func (p place) String() string { return path.Join(p.dir.name, p.name) }

func (p place) shortPath() string { return disk.PathAt(p.dir.fd, p.name) }

func (p place) open() (dir, error) {
	fd, err := unix.Openat(p.dir.fd, p.name, dirFlags, 0)
	return dir{fd, p.String()}, pathError("open", p.String(), err)
}

// fileType returns the S_IFMT bits of the place's file, or 0 if it is missing.
func (p place) fileType() (uint32, error) {
	var st unix.Stat_t
	err := unix.Fstatat(p.dir.fd, p.name, &st, unix.AT_SYMLINK_NOFOLLOW)
	if errors.Is(err, unix.ENOENT) {
		return 0, nil
	}
	return st.Mode & unix.S_IFMT, pathError("stat", p.String(), err)
}

// mkdir creates a directory that only root can enter, and opens it.
func (p place) mkdir() (dir, error) {
	if err := unix.Mkdirat(p.dir.fd, p.name, 0o700); err != nil {
		return dir{}, pathError("create", p.String(), err)
	}
	return p.open()
}

func (p place) rmdir() error {
	return pathError("remove", p.String(), unix.Unlinkat(p.dir.fd, p.name, unix.AT_REMOVEDIR))
}

// rename replaces nothing.
func (p place) rename(to place) error {
	err := unix.Renameat2(p.dir.fd, p.name, to.dir.fd, to.name, unix.RENAME_NOREPLACE)
	if errors.Is(err, unix.EINVAL) { // the file system lacks the flag
		err = unix.EEXIST
		if existing, statErr := to.fileType(); statErr == nil && existing == 0 {
			err = unix.Renameat(p.dir.fd, p.name, to.dir.fd, to.name)
		}
	}
	return pathError("rename", p.String(), err)
}

// metadata is what a directory has besides its entries.
type metadata struct {
	stat  unix.Stat_t
	attrs []xattr.Attr
}

func (d dir) metadata() (m metadata, err error) {
	if err := unix.Fstat(d.fd, &m.stat); err != nil {
		return m, pathError("stat", d.name, err)
	}
	m.attrs, err = xattr.List(d.at(".").shortPath())
	return m, pathError("read", d.name, err)
}

func (d dir) setMetadata(m metadata) error {
	old, err := d.metadata()
	if err != nil {
		return err
	}
	for _, a := range old.attrs {
		isLabel := strings.HasPrefix(a.Name, "security.") // SELinux refuses to remove one
		if isLabel || slices.Contains(m.attrs, a) {
			continue
		}
		if err := unix.Fremovexattr(d.fd, a.Name); err != nil {
			return pathError("remove an attribute of", d.name, err)
		}
	}

	if err := d.setOwner(Directory{UID: m.stat.Uid, GID: m.stat.Gid, Mode: m.stat.Mode}); err != nil {
		return err
	}
	for _, a := range m.attrs {
		if err := xattr.Set(d.at(".").shortPath(), a); err != nil {
			return pathError("set an attribute of", d.name, err)
		}
	}
	return d.setTime(m.stat.Mtim)
}

func (d dir) setOwner(owner Directory) error {
	if err := unix.Fchown(d.fd, int(owner.UID), int(owner.GID)); err != nil {
		return pathError("chown", d.name, err)
	}
	return pathError("chmod", d.name, unix.Fchmod(d.fd, owner.Mode&0o7777))
}

// setACL removes the ACL if value is empty, because a new directory may have inherited one.
func (d dir) setACL(name string, value []byte) error {
	if len(value) > 0 {
		return pathError("set the ACL of", d.name, unix.Fsetxattr(d.fd, name, value, 0))
	}

	err := unix.Fremovexattr(d.fd, name)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		return nil
	}
	return pathError("remove the ACL of", d.name, err)
}

// setPermissions sets all that owner describes. It omits ACLs on a file system without them.
func (d dir) setPermissions(owner Directory) error {
	for name, value := range map[string][]byte{accessACL: owner.AccessACL, defaultACL: owner.DefaultACL} {
		err := d.setACL(name, value)
		isUnsupported := errors.Is(err, unix.ENOTSUP)
		if err != nil && !isUnsupported {
			return err
		}
		if isUnsupported && name == accessACL {
			owner.Mode &^= 0o070 // these bits were the ACL's mask, and not the rights of the group
		}
	}
	return d.setOwner(owner)
}

func (d dir) setTime(modified unix.Timespec) error {
	return pathError("set the time of", d.name, unix.UtimesNanoAt(d.fd, ".", []unix.Timespec{modified, modified}, 0))
}

// openOrCreate opens the absolute path of a directory, and creates what is missing of it. owners describes
// the last elements of the path.
func openOrCreate(name string, owners []Directory) (dir, error) {
	d, err := openDir(name)
	if !errors.Is(err, unix.ENOENT) {
		return d, err
	}

	owner := Directory{Mode: 0o755}
	if n := len(owners); n > 0 {
		owner = owners[n-1]
		owners = owners[:n-1]
	}
	parent, err := openOrCreate(path.Dir(name), owners)
	if err != nil {
		return dir{}, err
	}
	defer parent.close()

	d, err = parent.at(path.Base(name)).mkdir()
	if err != nil {
		return dir{}, err
	}
	if err := d.setPermissions(owner); err != nil {
		d.close()
		return dir{}, err
	}
	return d, nil
}

// removeEmpty removes a tree as far as it has only directories and sockets.
func removeEmpty(p place) {
	d, err := p.open()
	if err != nil {
		return
	}
	defer d.close()

	entries, _ := d.list() // the tree then stays
	for _, e := range entries {
		switch {
		case e.IsDir():
			removeEmpty(d.at(e.Name()))
		case e.Type() == fs.ModeSocket:
			_ = unix.Unlinkat(d.fd, e.Name(), 0) // likewise
		}
	}
	_ = p.rmdir() // likewise
}
