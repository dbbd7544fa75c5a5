package preflight

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/plugins/snapshots/overlay/overlayutils"
	"golang.org/x/sys/unix"
)

const fixDataDir = "choose a directory on a local ext4, XFS or btrfs file system with --data-dir (SKEIN_DATA_DIR)"

// checkOverlay checks that containers' root file systems can be stored in the data directory.
func checkOverlay(dataDir string) []Finding {
	fd, err := unix.Fsopen("overlay", unix.FSOPEN_CLOEXEC)
	if err == nil {
		_ = unix.Close(fd)
	}
	if isAny(err, unix.ENODEV) {
		return []Finding{{Name: "Overlayfs", Problem: "the kernel has no overlayfs", Fix: modprobe("overlay")}}
	}
	if strings.ContainsAny(dataDir, `,:\`) {
		return []Finding{{
			Name:    DataDirectory,
			Problem: fmt.Sprintf("overlayfs does not accept the comma, colon or backslash in the data directory %q", dataDir),
			Fix:     "choose another path with --data-dir (SKEIN_DATA_DIR)",
		}}
	}
	// Unmounting the test overlay syncs the whole file system, so skip this check once images have
	// been stored.
	images := filepath.Join(dataDir, "images")
	if _, err := os.Stat(filepath.Join(images, "snapshots")); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	err = overlayutils.Supported(existingAncestor(images))
	// If the mount fails for lack of privileges, checkNetwork reports the problem.
	if err == nil || isAny(err, unix.EPERM, unix.EACCES, unix.ENOSPC, unix.EDQUOT, unix.EIO) {
		return nil
	}
	return []Finding{{
		Name:    DataDirectory,
		Problem: fmt.Sprintf("the file system of the data directory %s cannot hold container images (%v)", dataDir, err),
		Fix:     fixDataDir,
	}}
}

// existingAncestor returns path if it exists, and otherwise its nearest existing ancestor.
func existingAncestor(path string) string {
	for path != filepath.Dir(path) {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		path = filepath.Dir(path)
	}
	return path
}

// checkDataDirMount reports a data directory on a tmpfs or noexec mount. The node can run there,
// but does not behave as users expect.
func checkDataDirMount(dataDir string) []Finding {
	// Users know that /run is volatile, so a node stored there, such as a lab node, is meant to be
	// temporary.
	if strings.HasPrefix(dataDir, "/run/") {
		return nil
	}
	var st unix.Statfs_t
	if unix.Statfs(existingAncestor(dataDir), &st) != nil {
		return nil
	}
	var found []Finding
	if st.Type == unix.TMPFS_MAGIC {
		found = append(found, Finding{
			Name:    "DataDirectoryPersistent",
			Problem: fmt.Sprintf("the data directory %s is on tmpfs, so the node's identity and volumes will be lost on reboot", dataDir),
			Fix:     fixDataDir,
		})
	}
	if st.Flags&unix.ST_NOEXEC != 0 {
		found = append(found, Finding{
			Name:    "DataDirectoryExec",
			Problem: fmt.Sprintf("the data directory %s is mounted with noexec, so containers may fail to execute programs in volumes", dataDir),
			Fix:     fmt.Sprintf(`run "mount -o remount,exec $(findmnt -no TARGET -T %s)", remove noexec from /etc/fstab and restart the agent`, dataDir),
		})
	}
	return found
}
