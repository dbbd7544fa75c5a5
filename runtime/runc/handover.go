package runc

import (
	"io/fs"
	"os"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/disk"
)

// handOver gives the files of mounts that name an owner to the user of a container, as far as not
// everybody may read them. What another container of the Pod was given stays with it.
func handOver(mounts []container.Mount, user specs.User) error {
	for _, m := range mounts {
		if m.Owner == nil {
			continue
		}
		to := container.Owner{UID: user.UID, GID: user.GID}
		if user.UID == 0 {
			to = *m.Owner
		}
		if err := handOverAll(m.Source, to); err != nil {
			return err
		}
	}
	return nil
}

func handOverAll(source string, to container.Owner) error {
	var st unix.Stat_t
	if err := unix.Lstat(source, &st); err != nil {
		return &fs.PathError{Op: "lstat", Path: source, Err: err}
	}
	if st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return handOverOne(source, &st, to)
	}
	return disk.Walk(source, func(e *disk.Entry) error { return handOverOne(disk.PathAt(e.Dir, e.Name), &e.Stat, to) })
}

func handOverOne(path string, st *unix.Stat_t, to container.Owner) error {
	if st.Mode&unix.S_IFMT != unix.S_IFREG || st.Mode&0o004 != 0 || st.Uid != 0 {
		return nil
	}
	if st.Gid != 0 { // the fsGroup of the Pod, whose other containers read by that
		return os.Lchown(path, int(to.UID), -1)
	}
	return os.Lchown(path, int(to.UID), int(to.GID))
}
