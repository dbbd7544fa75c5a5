package overlayfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// kernelTypes are the file systems that are interfaces of the kernel.
var kernelTypes = []string{
	"autofs", "binfmt_misc", "bpf", "cgroup", "cgroup2", "configfs", "debugfs", "devpts", "devtmpfs", "efivarfs",
	"fuse.lxcfs", "fusectl", "hugetlbfs", "mqueue", "nfsd", "nsfs", "proc", "pstore", "rpc_pipefs", "securityfs",
	"selinuxfs", "sysfs", "tracefs",
}

// systemDirs are the places where a tmpfs connects programs. Elsewhere, it may hold data.
var systemDirs = []string{"/dev", "/proc", "/run", "/sys"}

// within reports whether path is dir or below it. Both must be clean and absolute.
func within(path, dir string) bool { return dir == "/" || strings.HasPrefix(path+"/", dir+"/") }

// relative returns the name of a path that is within dir.
func relative(path, dir string) string { return filepath.Join(".", strings.TrimPrefix(path, dir)) }

// A location identifies a file, or a tree in one file system, under all its names.
type location struct {
	device uint64
	path   string // from the root of the file system
}

func locate(m *mountinfo.Info, path string) location {
	return location{device: unix.Mkdev(uint32(m.Major), uint32(m.Minor)), path: filepath.Join(m.Root, relative(path, m.Mountpoint))}
}

func (l location) contains(other location) bool {
	return l.device == other.device && within(other.path, l.path)
}

// A part is the share of one mount in a host path.
type part struct {
	path  string // without symbolic links
	kind  uint16 // S_IFMT; that of the nearest parent if the path is missing
	mount *mountinfo.Info
}

func (p part) location() location { return locate(p.mount, p.path) }

func (p part) holdsData() bool {
	if p.kind != unix.S_IFDIR && p.kind != unix.S_IFREG {
		return false
	}
	if p.mount.FSType == "tmpfs" || p.mount.FSType == "ramfs" {
		return !slices.ContainsFunc(systemDirs, func(dir string) bool { return within(p.path, dir) })
	}
	return !slices.Contains(kernelTypes, p.mount.FSType)
}

// flags returns the restrictions of the part's mount.
func (p part) flags() (flags uintptr) {
	known := map[string]uintptr{"ro": unix.MS_RDONLY, "nosuid": unix.MS_NOSUID, "nodev": unix.MS_NODEV, "noexec": unix.MS_NOEXEC}
	for option := range strings.SplitSeq(p.mount.Options, ",") {
		flags |= known[option]
	}
	return flags
}

// needsProtection reports whether a writable mount of the part could change data. The container runtime
// may clear the read-only flag of a mount, but not that of a file system.
func (p part) needsProtection() bool {
	return p.holdsData() && !slices.Contains(strings.Split(p.mount.VFSOptions, ","), "ro")
}

// overlaps reports whether the part shares data with any of the others.
func (p part) overlaps(others []part) bool {
	return p.holdsData() && slices.ContainsFunc(others, func(other part) bool {
		return p.location().contains(other.location()) || other.location().contains(p.location())
	})
}

// A mountTable lists the host's mounts, parents first.
type mountTable struct {
	mounts   []*mountinfo.Info
	excluded string // Config.MountsDir, resolved
}

// readMounts returns the mounts, including those that an access to the paths triggers.
func readMounts(cfg Config, paths []string) (mountTable, error) {
	for _, path := range paths {
		_, _ = os.Stat(path + "/.")
	}

	excluded, err := filepath.EvalSymlinks(cfg.MountsDir)
	if err != nil {
		return mountTable{}, err
	}
	mounts, err := mountinfo.GetMounts(nil)
	slices.SortFunc(mounts, func(a, b *mountinfo.Info) int { return strings.Compare(a.Mountpoint, b.Mountpoint) })
	return mountTable{mounts: mounts, excluded: excluded}, err
}

func findMount(mounts []*mountinfo.Info, id int) *mountinfo.Info {
	for _, m := range mounts {
		if m.ID == id {
			return m
		}
	}
	return nil
}

// resolve follows the symbolic links in an absolute path, and splits off the elements that do not exist.
func resolve(path string) (existing, missing string, err error) {
	for {
		existing, err = filepath.EvalSymlinks(path)
		if !isMissing(err) {
			return existing, missing, err
		}

		path = filepath.Clean(path)
		missing = filepath.Join(filepath.Base(path), missing)
		path = filepath.Dir(path)
	}
}

func isMissing(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) }

// partsOf returns the part that starts at a path, followed by those of the mounts below it.
func (t mountTable) partsOf(path string) ([]part, error) {
	if !filepath.IsAbs(path) {
		return nil, fmt.Errorf("%q is not an absolute path", path)
	}
	existing, missing, err := resolve(path)
	if err != nil {
		return nil, err
	}
	st, err := statCached(existing)
	if err != nil {
		return nil, err
	}

	top := part{path: filepath.Join(existing, missing), kind: st.Mode & unix.S_IFMT, mount: findMount(t.mounts, int(st.Mnt_id))}
	if top.mount == nil {
		return nil, fmt.Errorf("the mount of %s is not in the mount table", existing)
	}

	parts := []part{top}
	for _, m := range t.mounts {
		if m == top.mount || !within(m.Mountpoint, top.path) {
			continue
		}
		if p, ok := t.whole(m); ok {
			parts = append(parts, p)
		}
	}
	return parts, nil
}

// whole returns all of a mount as a part, unless it is excluded, inaccessible or hidden by another.
func (t mountTable) whole(m *mountinfo.Info) (part, bool) {
	if within(m.Mountpoint, t.excluded) || strings.Contains(m.Optional, "unbindable") {
		return part{}, false
	}
	st, err := statCached(m.Mountpoint)
	return part{path: m.Mountpoint, kind: st.Mode & unix.S_IFMT, mount: m}, err == nil && int(st.Mnt_id) == m.ID
}

// protectedParts returns the parts of writable paths that need an overlay.
func (t mountTable) protectedParts(paths ...string) (protected []part, _ error) {
	for _, path := range paths {
		parts, err := t.partsOf(path)
		if err != nil {
			return nil, err
		}
		protected = append(protected, parts...)
	}
	return slices.DeleteFunc(protected, func(p part) bool { return !p.needsProtection() }), nil
}

// widest returns the largest mounted directory that contains a part. Parts that overlap get the same one.
func (t mountTable) widest(p part) (part, error) {
	var widest part
	for _, m := range slices.Concat([]*mountinfo.Info{p.mount}, t.mounts) {
		isWider := widest.mount == nil || len(m.Root) < len(widest.mount.Root)
		if !isWider || !locate(m, m.Mountpoint).contains(p.location()) {
			continue
		}
		if candidate, ok := t.whole(m); ok && candidate.kind == unix.S_IFDIR {
			widest = candidate
		}
	}

	if widest.mount == nil {
		return part{}, fmt.Errorf("no directory of the file system of %s is mounted", p.path)
	}
	return widest, nil
}
