package hostfiles

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/moby/sys/mountinfo"

	"github.com/skein-dev/skein/internal/project/inplace"
)

var (
	networkTypes = []string{"9p", "afs", "ceph", "cifs", "glusterfs", "lustre", "nfs", "nfs4", "smb3"}
	// localFUSETypes are the FUSE file systems that are known to be on local disks.
	localFUSETypes = []string{"fuse.bindfs", "fuse.gocryptfs", "fuse.mergerfs", "fuse.shfs"}
	// virtualTypes have no files of their own that outlast a reboot.
	virtualTypes = []string{
		"autofs", "bpf", "cgroup", "cgroup2", "devpts", "devtmpfs", "mqueue", "nsfs", "overlay", "proc", "ramfs", "squashfs", "sysfs", "tmpfs",
	}
	kernelPaths = []string{"/dev", "/proc", "/run", "/sys", "/var/run"}
)

func isNetwork(m *mountinfo.Info) bool {
	if strings.HasPrefix(m.FSType, "fuse.") {
		return !slices.Contains(localFUSETypes, m.FSType)
	}
	return slices.Contains(networkTypes, m.FSType)
}

func isVirtual(m *mountinfo.Info) bool { return slices.Contains(virtualTypes, m.FSType) }

// isKernelPath reports whether a path has devices, sockets or the like, which a user does not expect in
// a backup.
func isKernelPath(path string) bool {
	isKernel := slices.ContainsFunc(kernelPaths, func(dir string) bool { return inplace.Within(path, dir) })
	return isKernel && !inplace.Within(path, "/run/media")
}

// A mountTable lists mounts in the order in which they were made.
type mountTable []*mountinfo.Info

// containing returns the mount that has a path without symbolic links.
func (t mountTable) containing(path string) *mountinfo.Info {
	found := &mountinfo.Info{Mountpoint: "/"}
	for _, m := range t {
		if inplace.Within(path, m.Mountpoint) && len(m.Mountpoint) >= len(found.Mountpoint) {
			found = m
		}
	}
	return found
}

// has reports whether a file system is mounted at a path.
func (t mountTable) has(mountPoint string) bool {
	return t.containing(mountPoint).Mountpoint == mountPoint
}

// below returns the outermost mounts of other file systems below a directory.
func (t mountTable) below(dir string) (mounts []*mountinfo.Info) {
	own := t.containing(dir)
	var others mountTable
	for _, m := range t {
		isOwn := m.Major == own.Major && m.Minor == own.Minor && m.FSType != "btrfs" // subvolumes share the number
		if isBelow(m.Mountpoint, dir) && !isOwn && t.containing(m.Mountpoint) == m {
			others = append(others, m)
		}
	}

	for _, m := range others {
		isInner := slices.ContainsFunc(others, func(outer *mountinfo.Info) bool { return isBelow(m.Mountpoint, outer.Mountpoint) })
		if !isInner && utf8.ValidString(m.Mountpoint) {
			mounts = append(mounts, m)
		}
	}
	slices.SortFunc(mounts, func(a, b *mountinfo.Info) int { return strings.Compare(a.Mountpoint, b.Mountpoint) })
	return mounts
}

func systemMounts() ([]*mountinfo.Info, error) { return mountinfo.GetMounts(nil) }
