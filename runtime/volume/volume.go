// Package volume manages the directories that Pods mount. It creates them, populates file volumes,
// resolves subPaths, and removes a Pod's volumes along with the Pod. Paths that a container may
// have modified are resolved only through descriptors and never leave their volume. The caller
// decides which volumes a Pod has and what policy allows.
package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/volume/overlayfs"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// Config lists a store's directories. Nothing else may use them.
type Config struct {
	// StateDir holds disk-backed volumes that last as long as their Pod. The directory "overlays" next
	// to it also belongs to the store.
	StateDir string
	// RunDir is mounted as a tmpfs, with swap disabled if the kernel supports it. It holds file
	// volumes, in-memory volumes and all mount points.
	RunDir string
	// KeepDir holds the volumes that outlive Pods. If it is empty, there are none.
	KeepDir string
	// MountsDir, if not empty, is a directory whose submounts are excluded from hostPath volumes.
	// Otherwise a Pod that mounts the whole host would keep the mounts of other Pods in use, and
	// those Pods could not be removed.
	MountsDir string
	// Logger reports repairs. It may be nil.
	Logger *slog.Logger
}

// Store manages the volumes on this node. All of its state is on disk or in the kernel, so a new
// Store resumes where a killed one stopped.
type Store struct {
	// ReplicaStore holds the local replicas of other nodes' volumes.
	ReplicaStore *replication.Store

	// Mirrored is the Backend of mirrored volumes. If it is nil, the node has none.
	Mirrored Backend

	cfg     Config
	quota   quota
	markMu  sync.Mutex // serializes writeMarkers
	locks   sync.Map   // *sync.Mutex by volume ID
	filled  sync.Map   // the set of IDs for Filled
	network *slowMounts

	overlays *overlayfs.Store

	projectsMu sync.Mutex
	projects   map[string]uint32 // chosen by freeProject, by volume ID
}

// Subdirectories of a Pod's directory in RunDir. A Pod's directory in StateDir contains its volumes
// directly.
const (
	filesDir  = "files" // file volumes, by name
	memoryDir = "mem"   // mounts, by volume name
	subDir    = "sub"   // mounts, by container and number
	hostDir   = "host"  // like subDir, for host paths
	usesDir   = "uses"  // empty directories, by container and volume ID
	keptDir   = ".kept"
)

// Open creates the store's directories and mounts if they do not exist. No container may be
// starting, because Open removes staging mounts.
func Open(cfg Config) (*Store, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.KeepDir != "" {
		if err := os.MkdirAll(cfg.KeepDir, 0o700); err != nil {
			return nil, err
		}
	}
	for _, dir := range []string{cfg.StateDir, cfg.RunDir} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}
	if err := os.Chmod(cfg.StateDir, 0o700); err != nil {
		return nil, err
	}
	if err := MountMemory(cfg.RunDir, "mode=700"); err != nil {
		return nil, err
	}
	if err := unix.Mount("", cfg.RunDir, "", unix.MS_PRIVATE, ""); err != nil {
		return nil, &fs.PathError{Op: "make private", Path: cfg.RunDir, Err: err}
	}
	network, err := openSlowMounts(filepath.Join(cfg.RunDir, stagingDir))
	if err != nil {
		return nil, err
	}
	overlays, err := openOverlays(cfg)
	if err != nil {
		return nil, err
	}
	s := &Store{cfg: cfg, quota: projects{}, ReplicaStore: replication.Open(cfg.KeepDir), network: network, overlays: overlays, projects: map[string]uint32{}}
	s.ReplicaStore.Present = s.Present
	s.ReplicaStore.Locate = s.locate
	s.repairIdentities()
	return s, errors.Join(s.writeMarkers(), s.unstageAll(), os.MkdirAll(filepath.Join(cfg.RunDir, keptDir), 0o700))
}

// MountMemory mounts a tmpfs at dir unless one is already mounted there.
func MountMemory(dir, options string) error {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	if st.Type == unix.TMPFS_MAGIC && isMountPoint(dir) {
		return nil
	}
	const flags = unix.MS_NOSUID | unix.MS_NODEV
	err := unix.Mount("skein", dir, "tmpfs", flags, options+",noswap")
	if errors.Is(err, unix.EINVAL) { // noswap needs Linux 6.4 and does not work in a user namespace
		err = unix.Mount("skein", dir, "tmpfs", flags, options)
	}
	if err != nil {
		return &fs.PathError{Op: "mount", Path: dir, Err: err}
	}
	return nil
}

func isMountPoint(path string) bool {
	var st unix.Statx_t
	return unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW|unix.AT_STATX_DONT_SYNC, 0, &st) == nil && st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// Dirs returns the directories that contain all volume mounts. Within them, each mount is under a
// directory named after its Pod's UID.
func (s *Store) Dirs() []string { return []string{s.cfg.StateDir, s.cfg.RunDir} }

// HostDir is the subdirectory of a Pod's directory in which host paths are mounted. It is exported
// so that code that validates mounts can recognize host paths.
const HostDir = hostDir

func (s *Store) run(pod string, parts ...string) string {
	return filepath.Join(append([]string{s.cfg.RunDir, pod}, parts...)...)
}

// validateNames returns an error unless each name is a single, non-hidden path element.
func validateNames(names ...string) error {
	for _, n := range names {
		if n == "" || n[0] == '.' || strings.ContainsAny(n, "/\x00") {
			return fmt.Errorf("%q is not a valid directory name", n)
		}
	}
	return nil
}

// Owner holds a Pod's fsGroup settings. The zero value leaves the volume owned by root and
// accessible to all users.
type Owner struct {
	Group      int64 // 0 for none
	OnMismatch bool  // skip the change if the volume's root already matches
}

// Empty describes an emptyDir volume.
type Empty struct {
	Memory bool
	Size   int64 // limit of an in-memory volume in bytes; 0 is the kernel default, half of RAM
	Owner  Owner
}

// Empty creates an emptyDir volume if necessary and returns its directory. Existing contents are
// kept.
func (s *Store) Empty(pod, name string, e Empty) (string, error) {
	if err := validateNames(pod, name); err != nil {
		return "", err
	}
	dir := filepath.Join(s.cfg.StateDir, pod, name)
	if e.Memory {
		dir = s.run(pod, memoryDir, name)
	}
	created, err := makeDir(dir)
	if err != nil {
		return "", err
	}
	if e.Memory && !isMountPoint(dir) {
		options := "mode=777"
		if e.Size > 0 {
			options += fmt.Sprintf(",size=%d", e.Size)
		}
		if err := MountMemory(dir, options); err != nil {
			return "", err
		}
		created = true
	}
	if created { // the umask may have cleared some bits
		if err := os.Chmod(dir, 0o777); err != nil {
			return "", err
		}
	}
	owner := e.Owner
	if marked, _ := markedGroup(dir); owner.Group <= 0 || marked == owner.Group {
		return dir, nil
	}
	owner.OnMismatch = owner.OnMismatch || !created // a volume without a recorded fsGroup may already be in use
	if err := applyFSGroup(dir, owner, writableBits); err != nil {
		return "", err
	}
	markGroup(dir, owner.Group)
	return dir, nil
}

// makeDir creates a directory and its parents, and reports whether the directory is new.
func makeDir(dir string) (created bool, err error) {
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return false, err
	}
	err = os.Mkdir(dir, 0o777)
	if errors.Is(err, fs.ErrExist) {
		return false, nil
	}
	return err == nil, err
}

// Release removes the mounts of a container that no longer exists, and ends its use of volumes.
func (s *Store) Release(pod, container string) error {
	if err := s.Unstage(pod, container); err != nil {
		return err
	}
	return os.RemoveAll(s.run(pod, usesDir, container))
}

// Unstage removes the staging mounts of a container, which has its own copies once it has started.
// They must not stay on the host:
//
//   - QEMU's guest agent freezes file systems in reverse mount order. A bind mount makes it freeze
//     the host's disk first, and then wait forever for a mirrored volume that writes to that disk.
//   - They keep the file system of a mirrored volume mounted after its device has stopped.
//   - A host path includes the mounts below it, whose mount points then cannot be removed.
func (s *Store) Unstage(pod, container string) error {
	if err := validateNames(pod, container); err != nil {
		return err
	}
	var errs []error
	for _, kind := range []string{subDir, hostDir} {
		errs = append(errs, clearMounts(s.run(pod, kind, container)))
	}
	return errors.Join(errs...)
}

// clearMounts unmounts every entry of dir and removes dir.
func clearMounts(dir string) error {
	list, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range list {
		if err := unmountStaged(filepath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	// A mount point is busy while a host path contains it. That must not keep the others mounted.
	for _, e := range list {
		if err := os.Remove(filepath.Join(dir, e.Name())); err != nil { // never recursive: anything inside would not be ours
			return err
		}
	}
	return os.Remove(dir)
}

// unmountStaged unmounts a recursive bind mount without affecting the submounts of its source.
func unmountStaged(target string) error {
	_ = unix.Mount("", target, "", unix.MS_SLAVE|unix.MS_REC, "") // in case a start was interrupted; harmless if it is not a mount
	return unmount(target)
}

// unmount removes all mounts stacked at path.
func unmount(path string) error {
	for {
		switch err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); {
		case errors.Is(err, unix.EINVAL), errors.Is(err, unix.ENOENT):
			return nil
		case err != nil:
			return &fs.PathError{Op: "unmount", Path: path, Err: err}
		}
	}
}

// Remove deletes all volumes of a Pod and their contents. It unmounts everything first, so that it
// never deletes host files.
func (s *Store) Remove(pod string) error {
	if err := validateNames(pod); err != nil {
		return err
	}
	for _, kind := range []string{subDir, hostDir} {
		list, err := os.ReadDir(s.run(pod, kind))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for _, e := range list {
			if err := clearMounts(s.run(pod, kind, e.Name())); err != nil {
				return err
			}
		}
	}
	mounts, err := os.ReadDir(s.run(pod, memoryDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range mounts {
		if err := unmount(s.run(pod, memoryDir, e.Name())); err != nil {
			return err
		}
	}
	if mounted, err := anyMount(s.run(pod)); err != nil || mounted {
		return errors.Join(err, fmt.Errorf("remove the volumes of %s: some are still mounted", pod))
	}
	return errors.Join(os.RemoveAll(s.run(pod)), os.RemoveAll(filepath.Join(s.cfg.StateDir, pod)))
}

// anyMount reports whether anything is mounted under a Pod's directory.
func anyMount(dir string) (bool, error) {
	resolved, err := filepath.EvalSymlinks(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil // most Pods have no volumes, and the mount table may be long
	case err == nil:
		dir = resolved // the path as the kernel reports it
	}
	body, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return false, err
	}
	for line := range strings.Lines(string(body)) {
		if f := strings.Fields(line); len(f) > 4 && strings.HasPrefix(f[4], dir+"/") {
			return true, nil
		}
	}
	return false, nil
}

// Pods lists the Pods that have volumes on this node.
func (s *Store) Pods() ([]string, error) {
	seen := map[string]bool{}
	var out []string
	for _, dir := range s.Dirs() {
		list, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, e := range list {
			if n := e.Name(); n[0] != '.' && e.IsDir() && !seen[n] {
				seen[n] = true
				out = append(out, n)
			}
		}
	}
	return out, nil
}

// Close discards the overlays, and unmounts RunDir. Call it only when the node has no Pods left.
func (s *Store) Close() error { return errors.Join(s.overlays.Close(), unmount(s.cfg.RunDir)) }
