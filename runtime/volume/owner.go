package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// Permission bits that an fsGroup adds to files, and additionally to directories.
const (
	writableBits = 0o660
	readableBits = 0o440
	dirBits      = fs.ModeSetgid | 0o110
)

// applyFSGroup gives the group access to all files of a volume and makes new files inherit the
// group. It does not follow symlinks, because a container may have created them.
func applyFSGroup(dir string, o Owner, bits fs.FileMode) error {
	if o.Group <= 0 {
		return nil
	}
	if o.OnMismatch {
		var st unix.Stat_t
		if err := unix.Lstat(dir, &st); err == nil && int64(st.Gid) == o.Group && st.Mode&uint32(bits) == uint32(bits) && st.Mode&unix.S_ISGID != 0 {
			return nil
		}
	}
	if err := disk.Walk(dir, func(e *disk.Entry) error { return applyFSGroupToEntry(e, int(o.Group), bits) }); err != nil {
		return fmt.Errorf("apply fsGroup %d: %w", o.Group, err)
	}
	return nil
}

func applyFSGroupToEntry(e *disk.Entry, group int, bits fs.FileMode) error {
	if e.Type() == unix.S_IFLNK {
		return unix.Fchownat(e.Dir, e.Name, -1, group, unix.AT_SYMLINK_NOFOLLOW)
	}
	if e.Type() != unix.S_IFDIR && e.Type() != unix.S_IFREG {
		return nil // sockets, FIFOs and devices keep their owner
	}
	f, err := e.Open()
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Chown(-1, group); err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	mode := info.Mode() | bits
	if info.IsDir() {
		mode |= dirBits
	}
	return f.Chmod(mode)
}

// applyGroup applies a Pod's fsGroup to a persistent volume, unless the same fsGroup was applied to
// the data before. Applying it again would undo the modes that the application has set. PostgreSQL,
// for example, refuses a data directory whose mode has changed from 0700 to 2770.
func applyGroup(root string, v Persistent) error {
	ident, err := readIdentity(root, v.ID)
	if err != nil {
		return err
	}
	dir := filepath.Join(root, dataDir)
	o := v.Owner
	applied := ident.Group
	if applied == 0 { // also zero after a restore, because that writes a new volume.json
		applied = appliedGroup(dir)
	}
	if o.Group > 0 && applied != o.Group {
		if err := applyFSGroup(dir, o, writableBits); err != nil {
			return err
		}
		applied = o.Group
	}
	markGroup(dir, applied)
	if ident.Group == applied {
		return nil
	}
	ident.Group = applied
	return writeIdentity(root, ident)
}

// appliedGroup returns the fsGroup that was last applied to the files in dir, or 0. Data from older
// builds lacks the attribute that markGroup sets. In that case the fsGroup is inferred from dir
// itself, because applyFSGroup sets its group and setgid bit.
func appliedGroup(dir string) int64 {
	if group, ok := markedGroup(dir); ok {
		return group
	}
	var st unix.Stat_t
	if unix.Lstat(dir, &st) == nil && st.Mode&unix.S_ISGID != 0 {
		return int64(st.Gid)
	}
	return 0
}

func markedGroup(dir string) (group int64, ok bool) {
	value, err := xattr.Get(dir, xattr.FSGroup)
	if err == nil {
		group, err = strconv.ParseInt(value, 10, 64)
	}
	return group, err == nil
}

// markGroup records the applied fsGroup in an extended attribute of the data directory, so that the
// record is part of every replica and backup. If the file system cannot store the attribute,
// appliedGroup infers the group.
func markGroup(dir string, group int64) {
	if marked, ok := markedGroup(dir); ok && marked == group {
		return
	}
	if xattr.Set(dir, xattr.Attr{Name: xattr.FSGroup, Value: strconv.FormatInt(group, 10)}) != nil {
		_ = unix.Lremovexattr(dir, xattr.FSGroup) // a stale mark is worse than none
	}
}

// ignoreGone ignores errors caused by a container concurrently removing a file or replacing it with
// a symlink.
func ignoreGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ELOOP) {
		return nil
	}
	return err
}

// Used returns the disk usage of a volume in bytes. It examines at most the given number of
// entries; a volume with more counts as exceeding any limit.
func (s *Store) Used(pod, name string, entries int) (bytes int64, over bool, err error) {
	if err := validateNames(pod, name); err != nil {
		return 0, false, err
	}
	return disk.Used(filepath.Join(s.cfg.StateDir, pod, name), entries)
}
