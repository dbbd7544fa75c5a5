package runc

import (
	"io/fs"
	"os"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/disk"
)

// chownMounts changes the owner of the files in each mount that has an Owner; see container.Owner.
// It skips world-readable files, and files that were already assigned to another container of the
// Pod.
func chownMounts(mounts []container.Mount, user specs.User) error {
	for _, m := range mounts {
		if m.Owner == nil {
			continue
		}
		owner := container.Owner{UID: user.UID, GID: user.GID}
		if user.UID == 0 {
			owner = *m.Owner
		}
		if err := chownTree(m.Source, owner); err != nil {
			return err
		}
	}
	return nil
}

func chownTree(source string, owner container.Owner) error {
	var st unix.Stat_t
	if err := unix.Lstat(source, &st); err != nil {
		return &fs.PathError{Op: "lstat", Path: source, Err: err}
	}
	if st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return chownFile(source, &st, owner)
	}
	return disk.Walk(source, func(e *disk.Entry) error { return chownFile(disk.PathAt(e.Dir, e.Name), &e.Stat, owner) })
}

func chownFile(path string, st *unix.Stat_t, owner container.Owner) error {
	if st.Mode&unix.S_IFMT != unix.S_IFREG || st.Mode&0o004 != 0 || st.Uid != 0 {
		return nil
	}
	if st.Gid != 0 { // keep the Pod's fsGroup, because the Pod's other containers need it to read the file
		return os.Lchown(path, int(owner.UID), -1)
	}
	return os.Lchown(path, int(owner.UID), int(owner.GID))
}
