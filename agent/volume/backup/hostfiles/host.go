package hostfiles

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
)

// A Host applies the rules of backups to single paths, with the mounts of one moment.
type Host struct {
	// DataDirs are skein's own directories, without symbolic links.
	DataDirs []string

	mounts    mountTable
	untrusted []string
}

// ReadHost returns a Host. untrusted is the result of Config.Untrusted.
func ReadHost(dataDirs, untrusted []string) (*Host, error) {
	mounts, err := systemMounts()
	if err != nil {
		return nil, fmt.Errorf("list the mounts: %w", err)
	}

	h := &Host{mounts: mounts, untrusted: untrusted}
	for _, dir := range dataDirs {
		resolved, err := volume.ResolveHost(dir, nil)
		if err != nil {
			return nil, err
		}
		h.DataDirs = append(h.DataDirs, resolved)
	}
	return h, nil
}

// Resolve follows the symbolic links in a path, except on a network file system, which may hang.
func (h *Host) Resolve(path string) (string, error) {
	if isNetwork(h.mounts.containing(path)) {
		return path, nil
	}
	return volume.ResolveHost(path, h.untrusted)
}

// Omission returns why a path is not saved, or "". directory is that of its project. isExpected means that the
// path has no data of the project.
func (h *Host) Omission(path, directory string) (reason string, isExpected bool) {
	mount := h.mounts.containing(path)
	switch {
	case isKernelPath(path) || hostpaths.IsSystem(path, directory):
		return "it belongs to the operating system", true
	case slices.ContainsFunc(h.DataDirs, func(dir string) bool { return inplace.Within(path, dir) }):
		return "it is in skein's data directory", true
	case isNetwork(mount):
		return "it is on a network file system (" + mount.FSType + ")", false
	}
	return "", false
}

// MountPoint returns the mount point of the file system that has a path without symbolic links.
func (h *Host) MountPoint(path string) string { return h.mounts.containing(path).Mountpoint }

// MountsBelow returns the mount points inside a directory.
func (h *Host) MountsBelow(dir string) (paths []string) {
	for _, m := range h.mounts {
		if isBelow(m.Mountpoint, dir) {
			paths = append(paths, m.Mountpoint)
		}
	}
	return paths
}

// HasLostDisk reports whether a path that was on the disk at mountPoint is missing or empty, and that disk is
// not mounted.
func (h *Host) HasLostDisk(path, mountPoint string, exists bool) bool {
	return mountPoint != "" && !h.mounts.has(mountPoint) && (!exists || isEmpty(path))
}

// Measure returns the size of the files at a path, without their holes. It leaves out the relative paths in
// skipped, and what matches the patterns. It stops above limit.
func Measure(ctx context.Context, path string, skipped, patterns []string, limit int64) (int64, error) {
	saved := &skeinv1.SavedHostPath{Path: path, Exclude: patterns}
	for _, name := range skipped {
		saved.Skipped = append(saved.Skipped, []byte(filepath.Join(path, name)))
	}
	return measure(ctx, &skeinv1.PlannedHostPath{Path: saved}, limit)
}
