package backupdestinations

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// sharesDisk reports whether dir is in the same file system as one of the other paths. It compares mounts
// instead of the results of stat, which differ between Btrfs subvolumes.
func sharesDisk(dir string, others []string) (bool, error) {
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return false, fmt.Errorf("read the mount table: %w", err)
	}

	own := mountOf(mounts, resolve(dir))
	return slices.ContainsFunc(others, func(path string) bool {
		m := mountOf(mounts, path)
		if !mayHang(m) {
			m = mountOf(mounts, resolve(path))
		}
		return m.Major == own.Major && m.Minor == own.Minor
	}), nil
}

// mountOf returns the mount that contains a path. A later mount hides earlier ones at and below its mount
// point.
func mountOf(mounts []*mountinfo.Info, path string) *mountinfo.Info {
	found := &mountinfo.Info{}
	for _, m := range mounts {
		// The table lists the root file system after the mounts that were moved into it at boot.
		isLateRoot := m.Mountpoint == "/" && len(found.Mountpoint) > 1
		if isWithin(path, m.Mountpoint) && !isLateRoot {
			found = m
		}
	}
	return found
}

// mayHang reports whether an access to a mount depends on a server or a process.
func mayHang(m *mountinfo.Info) bool {
	return slices.ContainsFunc([]string{"nfs", "cifs", "smb", "fuse", "autofs", "ceph", "9p"}, func(prefix string) bool {
		return strings.HasPrefix(m.FSType, prefix)
	})
}

// resolve follows the links in the part of an absolute path that exists.
func resolve(path string) string {
	resolved, err := filepath.EvalSymlinks(path)
	switch {
	case err == nil:
		return resolved
	case filepath.Dir(path) == path:
		return path
	}
	return filepath.Join(resolve(filepath.Dir(path)), filepath.Base(path))
}

func isWithin(path, dir string) bool {
	return dir == "/" || strings.HasPrefix(path+"/", dir+"/")
}
