package runc

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/network"
)

// A Pod with a user namespace sees its files through ID-mapped mounts, which translate on-disk IDs
// to the namespace's IDs.

// mountIDMapped mounts a root file system so that its files belong to the users of a user
// namespace. All layers are accessed through one ID-mapped mount at staging. That mount is detached
// afterwards: the overlay keeps it alive, and no other process sees it.
func mountIDMapped(mounts []container.Mount, target, staging string, userNS *os.File, base uint32) (err error) {
	if len(mounts) != 1 {
		return fmt.Errorf("the root file system has %d mounts, want 1", len(mounts))
	}
	m := mounts[0]
	if err := os.MkdirAll(staging, 0o700); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unmountAll(staging), ignoreMissing(os.Remove(staging))) }()
	if m.Type == "bind" {
		return bindIDMapped(m.Source, target, userNS)
	}
	parent := commonDir(m.Options)
	if m.Type != "overlay" || parent == "" {
		return fmt.Errorf("a root file system of type %s cannot be ID-mapped", m.Type)
	}
	if err := bindIDMapped(parent, staging, userNS); err != nil {
		return err
	}
	m.Options = append([]string(nil), m.Options...)
	for i, o := range m.Options {
		if k, v, ok := strings.Cut(o, "="); ok && layerOptions[k] {
			list := strings.Split(v, ":")
			for j := range list {
				list[j] = staging + strings.TrimPrefix(list[j], parent)
			}
			m.Options[i] = k + "=" + strings.Join(list, ":")
		}
	}
	// overlayfs creates files with the credentials of the user who mounted it.
	if err := asMappedRoot(base, func() error { return mount(m, target) }); err != nil {
		return fmt.Errorf("mount %s at %s: %w", m.Type, target, err)
	}
	return nil
}

// layerOptions are the overlay options that name directories.
var layerOptions = map[string]bool{"lowerdir": true, "upperdir": true, "workdir": true}

// commonDir returns the deepest directory that contains all of an overlay's directories.
func commonDir(options []string) string {
	common := ""
	for _, o := range options {
		k, v, ok := strings.Cut(o, "=")
		if !ok || !layerOptions[k] {
			continue
		}
		for dir := range strings.SplitSeq(v, ":") {
			if common == "" {
				common = filepath.Dir(dir)
			}
			for common != "/" && !strings.HasPrefix(dir, common+"/") {
				common = filepath.Dir(common)
			}
		}
	}
	return common
}

// bindIDMapped bind-mounts a directory so that its on-disk IDs are interpreted in a user namespace.
func bindIDMapped(from, to string, userNS *os.File) error {
	fd, err := unix.OpenTree(unix.AT_FDCWD, from, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return &fs.PathError{Op: "open_tree", Path: from, Err: err}
	}
	defer unix.Close(fd)
	attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(userNS.Fd())}
	if err := unix.MountSetattr(fd, "", unix.AT_EMPTY_PATH, &attr); err != nil {
		return &fs.PathError{Op: "idmap", Path: from, Err: err}
	}
	if err := unix.MoveMount(fd, "", unix.AT_FDCWD, to, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return &fs.PathError{Op: "move_mount", Path: to, Err: err}
	}
	return nil
}

// mapping returns the OCI ID mapping for the range that starts at base.
func mapping(base uint32) []specs.LinuxIDMapping {
	return []specs.LinuxIDMapping{{ContainerID: 0, HostID: base, Size: network.UserCount}}
}

// mapVolumes adds ID mappings to a container's volume mounts. It skips directories in the
// container's own root file system, because they are already mapped. It also skips devices, because
// they cannot be mapped.
func mapVolumes(s *specs.Spec, c container.Spec, base uint32, volumesDir string) {
	volumes := map[string]bool{}
	for _, m := range c.Mounts {
		if !m.Device && !strings.HasPrefix(m.Source, volumesDir+"/") {
			volumes[m.Source] = true
		}
	}
	for i := range s.Mounts {
		if m := &s.Mounts[i]; isBind(*m) && volumes[m.Source] {
			m.UIDMappings = mapping(base)
			m.GIDMappings = mapping(base)
		}
	}
}

// asMappedRoot runs f so that the files that f creates belong to the root user of the user
// namespace whose IDs start at base. This is necessary because the host's root user has no on-disk
// ID in an ID-mapped mount. f keeps this process's capabilities.
func asMappedRoot(base uint32, f func() error) error {
	if base == 0 {
		return f()
	}
	runtime.LockOSThread()
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var caps [2]unix.CapUserData
	if err := unix.Capget(&header, &caps[0]); err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("capget: %w", err)
	}
	err := setFSIDs(int(base))
	if err == nil {
		err = unix.Capset(&header, &caps[0]) // changing the fsuid drops the file-related capabilities
	}
	if err == nil {
		err = f()
	}
	if restoreErr := setFSIDs(0); restoreErr != nil {
		return errors.Join(err, restoreErr) // leave the thread locked, so that it is discarded
	}
	runtime.UnlockOSThread()
	return err
}

// setFSIDs sets the thread's fsuid and fsgid. The system calls report no errors and only return the
// previous ID, so setFSIDs reads the IDs back to verify them.
func setFSIDs(id int) error {
	_, _ = unix.SetfsgidRetGid(id)
	_, _ = unix.SetfsuidRetUid(id)
	gid, err1 := unix.SetfsgidRetGid(-1)
	uid, err2 := unix.SetfsuidRetUid(-1)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if gid != id || uid != id {
		return fmt.Errorf("set fsuid and fsgid to %d: got fsuid %d and fsgid %d", id, uid, gid)
	}
	return nil
}

// probeUserNamespaces returns an error if this host cannot run Pods with user namespaces. It tries
// the features that such a Pod needs: ID-mapped overlay layers on the disk that holds dir (Linux
// 5.19), and an ID-mapped tmpfs (Linux 6.3).
func probeUserNamespaces(dir string) (err error) {
	probeDir := filepath.Join(dir, ".probe") // not a valid Pod UID
	sweep := func() error {
		for _, name := range []string{"root", "aside", "mapped", "memory"} {
			if err := unmountAll(filepath.Join(probeDir, name)); err != nil {
				return err
			}
		}
		return os.RemoveAll(probeDir)
	}
	if err := sweep(); err != nil { // left by an agent that was killed during the probe
		return err
	}
	defer func() { err = errors.Join(err, sweep()) }()
	for _, name := range []string{"layers/lower", "layers/upper", "layers/work", "root", "aside", "memory", "mapped"} {
		if err := os.MkdirAll(filepath.Join(probeDir, name), 0o700); err != nil {
			return err
		}
	}
	return network.WithUsers(firstUserBase, 0, func(pid int) error {
		ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/user", pid))
		if err != nil {
			return err
		}
		defer ns.Close()
		return errors.Join(probeOverlay(probeDir, ns), probeMemory(probeDir, ns))
	})
}

func probeOverlay(probeDir string, ns *os.File) error {
	root := filepath.Join(probeDir, "root")
	layers := filepath.Join(probeDir, "layers")
	m := container.Mount{Type: "overlay", Source: "overlay", Options: []string{"lowerdir=" + layers + "/lower", "upperdir=" + layers + "/upper", "workdir=" + layers + "/work"}}
	if err := mountIDMapped([]container.Mount{m}, root, filepath.Join(probeDir, "aside"), ns, firstUserBase); err != nil {
		return err
	}
	fd, err := unix.Open(root, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: root, Err: err}
	}
	defer unix.Close(fd)
	if err := asMappedRoot(firstUserBase, func() error { return unix.Mkdirat(fd, "made", 0o700) }); err != nil {
		return fmt.Errorf("create a file as a mapped user: %w", err)
	}
	var st unix.Stat_t
	if err := unix.Stat(layers+"/upper/made", &st); err != nil {
		return err
	}
	if st.Uid != 0 {
		return fmt.Errorf("a file created by the namespace's root belongs to UID %d on disk, want 0", st.Uid)
	}
	return nil
}

func probeMemory(probeDir string, ns *os.File) error {
	memory := filepath.Join(probeDir, "memory")
	if err := unix.Mount("probe", memory, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "size=4k,mode=700"); err != nil {
		return &fs.PathError{Op: "mount", Path: memory, Err: err}
	}
	return bindIDMapped(memory, filepath.Join(probeDir, "mapped"), ns)
}
