package volume

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// Files next to a volume's data directory.
const (
	enrolledFile = "project-complete" // exists once every file of the volume is in its project
	stagedFile   = "project-staged"   // a special file that is being recreated
)

// assignProject puts all files of a volume into a quota project before a container mounts the volume.
// Files created later inherit the project. No file may be left out, because the kernel returns
// EXDEV when a file that is not in its directory's project is renamed or linked.
func (s *Store) assignProject(id string) error {
	dir := s.persistent(id)
	if !s.quota.Enforced(dir) {
		return nil
	}
	project, err := s.quota.Project(dir)
	if err != nil {
		return err
	}
	if _, err := os.Lstat(s.persistent(id, enrolledFile)); err == nil && isVolumeProject(project) {
		return nil
	}
	if mounted, err := s.Mounted(id); err != nil || mounted {
		return err // replacing files would race with the container
	}
	if !isVolumeProject(project) {
		if project, err = s.freeProject(id); err != nil {
			return err
		}
		if err := s.quota.Assign(dir, project); err != nil {
			return err
		}
	}
	if err := recreateSpecialFiles(s.persistent(id, dataDir), s.persistent(id, stagedFile)); err != nil {
		return err
	}
	return os.WriteFile(s.persistent(id, enrolledFile), nil, 0o600)
}

// recreateSpecialFiles replaces each symlink, FIFO, socket and device under dir with an identical
// one. Setting a project requires an open file, so these files can get a project only by inheriting
// it. Each replacement is created at the path staged, in a directory that has the project, and is
// then renamed into place.
func recreateSpecialFiles(dir, staged string) error {
	root, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	defer unix.Close(root)
	if err := ignoreGone(os.Remove(staged)); err != nil {
		return err
	}
	linked := map[uint64]string{} // new path of each hard-linked file, by old inode
	return disk.Walk(dir, func(e *disk.Entry) error {
		if e.Type() == unix.S_IFDIR || e.Type() == unix.S_IFREG {
			return nil
		}
		var parent unix.Stat_t
		if err := unix.Fstat(e.Dir, &parent); err != nil {
			return err
		}
		var err error
		if first, ok := linked[e.Stat.Ino]; ok {
			err = linkBeneath(root, first, staged)
		} else {
			err = cloneSpecialFile(e, staged)
		}
		if err == nil {
			err = unix.Renameat(unix.AT_FDCWD, staged, e.Dir, e.Name)
		}
		if err != nil {
			return err
		}

		delete(linked, e.Stat.Ino)
		if e.Stat.Nlink > 1 {
			linked[e.Stat.Ino] = e.Path()
		}
		return unix.UtimesNanoAt(e.Dir, ".", []unix.Timespec{parent.Atim, parent.Mtim}, 0)
	})
}

func linkBeneath(root int, from, to string) error {
	dir, err := disk.OpenBeneath(root, filepath.Dir(from), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	return unix.Linkat(dir, filepath.Base(from), unix.AT_FDCWD, to, 0)
}

func cloneSpecialFile(e *disk.Entry, to string) error {
	from := disk.PathAt(e.Dir, e.Name)
	st := &e.Stat
	attrs, err := xattr.List(from)
	if err != nil {
		return err
	}
	if e.Type() == unix.S_IFLNK {
		var target string
		if target, err = os.Readlink(from); err == nil {
			err = os.Symlink(target, to)
		}
	} else {
		err = unix.Mknod(to, st.Mode, int(st.Rdev))
	}
	if err != nil {
		return err
	}
	errs := []error{os.Lchown(to, int(st.Uid), int(st.Gid))}
	if e.Type() != unix.S_IFLNK {
		errs = append(errs, unix.Chmod(to, st.Mode&0o7777))
	}
	for _, a := range attrs {
		errs = append(errs, xattr.Set(to, a))
	}
	errs = append(errs, unix.UtimesNanoAt(unix.AT_FDCWD, to, []unix.Timespec{st.Atim, st.Mtim}, unix.AT_SYMLINK_NOFOLLOW))
	return errors.Join(errs...)
}
