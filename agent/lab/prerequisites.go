package lab

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/text/bytesize"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/disk/loopdev"
	"github.com/skein-dev/skein/runtime/preflight"
)

const (
	minFreeSpace = 1e9
	maxImageSize = 100e9
	// fullPercent is the disk usage at which nodes begin to warn and to refuse work.
	fullPercent = 80

	storageHint    = "set " + storageVar + " to a directory on a local disk with free space"
	privilegesHint = "run it as root with all capabilities; in a container, start the container with --privileged"
)

// storageSpace describes the file system that stores a lab.
type storageSpace struct {
	free       int64  // in bytes
	unsuitable string // why nodes cannot use the file system directly, if so
}

// imageSize returns the size for a file system inside this one. It leaves room for the host.
func (s storageSpace) imageSize() int64 { return min(s.free/10*9, maxImageSize) }

// checkHost returns an error with a remedy if this host cannot run a lab whose files are in dir.
func checkHost(dir string) (storageSpace, error) {
	var space storageSpace
	parent := filepath.Dir(dir)

	for _, finding := range preflight.Required(preflight.Config{DataDir: dir}) {
		switch finding.Name {
		case preflight.DataDirectory:
			space.unsuitable = "the file system of " + parent + " cannot hold container images"
		case preflight.Privileges:
			return space, hintError(privilegesHint, "a lab cannot run here: it is not permitted to create network namespaces")
		default:
			return space, hintError(finding.Fix, "a lab cannot run here: %s", finding.Problem)
		}
	}
	if err := checkCgroupsWritable(); err != nil {
		return space, err
	}

	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return space, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	used, total := disk.InUse(&stat)
	space.free = int64(total - used)
	if space.free < minFreeSpace {
		return space, hintError(storageHint, "a lab needs at least %s in %s, which has %s free",
			bytesize.Decimal(minFreeSpace), parent, bytesize.Decimal(space.free))
	}
	if percent := used * 100 / total; percent >= fullPercent {
		space.unsuitable = fmt.Sprintf("the disk of %s is %d%% full", parent, percent)
	}
	return space, nil
}

func checkCgroupsWritable() error {
	// The first file belongs to cgroup v2, and the second to v1.
	for _, file := range []string{"cgroup.procs", "devices/cgroup.procs"} {
		err := unix.Access(filepath.Join(cgroupMount, file), unix.W_OK)
		if errors.Is(err, unix.EROFS) {
			return hintError(privilegesHint, "a lab cannot run here: %s is read-only", cgroupMount)
		}
	}
	return nil
}

// checkDiskDevices opens the devices that virtual disks need, which also loads their modules.
func checkDiskDevices() error {
	for _, path := range []string{"/dev/fuse", loopdev.Control} {
		device, err := os.Open(path)
		if err != nil {
			return hintError(`run "modprobe -a fuse loop" on the host, or leave out --disk`,
				"a lab cannot have virtual disks here: %v", err)
		}
		device.Close()
	}
	return nil
}

// vacateCgroup moves the processes in the root of a container's cgroup namespace to the child
// "init". In cgroup v2, only the host's root can have both processes and children with controllers.
// The function does nothing on a host, or with cgroup v1.
func vacateCgroup(root string) error {
	_, err := os.Stat(filepath.Join(root, "cgroup.type")) // the host's root lacks this file
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	child := filepath.Join(root, "init")
	for range 100 { // a process may fork before it is moved
		pids, err := os.ReadFile(filepath.Join(root, "cgroup.procs"))
		if err != nil || len(pids) == 0 {
			return err
		}
		if err := os.MkdirAll(child, 0o755); err != nil {
			return err
		}

		for pid := range strings.FieldsSeq(string(pids)) {
			err := os.WriteFile(filepath.Join(child, "cgroup.procs"), []byte(pid), 0)
			if err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("move process %s: %w", pid, err)
			}
		}
	}
	return hintError("start the container with --cgroupns=host",
		"a lab cannot run here: the container's cgroup has processes that cannot be moved")
}
