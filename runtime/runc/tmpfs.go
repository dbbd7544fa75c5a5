package runc

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/disk"
)

// withTmpfsModes returns the mounts of a container whose root is mounted.
//
// runc gives a tmpfs the mode of the directory below it, and the mode 1777 if it creates that directory. A
// kept writable layer has the directory from an earlier start, with the mode 755.
func (d *Driver) withTmpfsModes(spec container.Spec) []container.Mount {
	mounts := slices.Clone(spec.Mounts)
	for i, m := range mounts {
		hasMode := slices.ContainsFunc(m.Options, func(option string) bool { return strings.Contains(option, "mode=") })
		if m.Type == "tmpfs" && !hasMode && d.isOnlyInWritableLayer(spec, m.Target) {
			mounts[i].Options = append(slices.Clip(m.Options), "mode=1777")
		}
	}
	return mounts
}

// isOnlyInWritableLayer reports whether the root has a directory that the image lacks.
func (d *Driver) isOnlyInWritableLayer(spec container.Spec, target string) bool {
	resolved, exists := resolveDir(d.rootfs(spec.ID), target)
	if !exists {
		return false
	}

	layers := imageLayers(spec.RootFS)
	return len(layers) > 0 && !slices.ContainsFunc(layers, func(layer string) bool {
		info, err := os.Lstat(filepath.Join(layer, resolved))
		return err == nil && info.IsDir()
	})
}

// resolveDir resolves the symbolic links in the path of a directory as the container would.
func resolveDir(root, target string) (resolved string, exists bool) {
	dir, err := os.Open(root)
	if err != nil {
		return "", false
	}
	defer dir.Close()

	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS}
	fd, err := disk.Openat2(int(dir.Fd()), target, &how)
	if err != nil {
		return "", false
	}
	defer unix.Close(fd)

	name, _ := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd)) // "" after an error
	return strings.CutPrefix(name, root)
}

// imageLayers returns the read-only directories of an overlay.
func imageLayers(root []container.Mount) []string {
	for _, m := range root {
		for _, option := range m.Options {
			if list, ok := strings.CutPrefix(option, "lowerdir="); ok {
				return strings.Split(list, ":")
			}
		}
	}
	return nil
}
