package hostmove

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// CheckUnused returns an error if a container mounts a part of path, or a process has one of its files open
// for writing. name is the path as the user knows it. Processes that exit meanwhile do not count.
func CheckUnused(path, name string) error {
	place, err := locate(path)
	if err != nil {
		return err
	}
	hostRoot, err := os.Stat("/")
	if err != nil {
		return err
	}
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return err
	}

	for _, entry := range entries {
		if _, err := strconv.Atoi(entry.Name()); err != nil {
			continue
		}

		process := "/proc/" + entry.Name()
		paths := []string{path}
		if root, err := os.Stat(process + "/root"); err == nil && !os.SameFile(root, hostRoot) {
			mounts := place.mountsOf(process)
			if place.isMounted(mounts) {
				return fmt.Errorf("another container mounts %s: %s", name, describe(process))
			}
			paths = place.aliases(mounts)
		}

		if writesTo(process, paths) {
			return fmt.Errorf("%s has a file of %s open for writing", describe(process), name)
		}
	}
	return nil
}

// A location identifies a path in every mount namespace.
type location struct {
	major, minor int
	path         string // from the root of the file system
}

func locate(path string) (location, error) {
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return location{}, err
	}

	var innermost *mountinfo.Info
	for _, m := range mounts {
		if within(path, m.Mountpoint) && (innermost == nil || len(m.Mountpoint) >= len(innermost.Mountpoint)) {
			innermost = m
		}
	}
	if innermost == nil {
		return location{}, fmt.Errorf("the mount of %s is not in the mount table", path)
	}
	return location{innermost.Major, innermost.Minor, filepath.Join(innermost.Root, strings.TrimPrefix(path, innermost.Mountpoint))}, nil
}

// mountsOf returns the mounts of a process that are of the location's file system.
func (l location) mountsOf(process string) []*mountinfo.Info {
	table, err := os.Open(process + "/mountinfo")
	if err != nil {
		return nil
	}
	defer table.Close()

	mounts, _ := mountinfo.GetMountsFromReader(table, nil)
	return slices.DeleteFunc(mounts, func(m *mountinfo.Info) bool { return m.Major != l.major || m.Minor != l.minor })
}

// isMounted reports whether one of the mounts is of the location, or of a part of it.
func (l location) isMounted(mounts []*mountinfo.Info) bool {
	return slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool { return within(m.Root, l.path) })
}

// aliases returns the paths under which the mounts of directories above the location show it.
func (l location) aliases(mounts []*mountinfo.Info) (paths []string) {
	for _, m := range mounts {
		if within(l.path, m.Root) {
			paths = append(paths, filepath.Join(m.Mountpoint, strings.TrimPrefix(l.path, m.Root)))
		}
	}
	return paths
}

// writesTo reports whether a process has a file open for writing within one of the paths, which are those
// of its own mount namespace.
func writesTo(process string, paths []string) bool {
	if len(paths) == 0 {
		return false
	}

	descriptors, _ := os.ReadDir(process + "/fd")
	return slices.ContainsFunc(descriptors, func(fd os.DirEntry) bool {
		target, err := os.Readlink(process + "/fd/" + fd.Name())
		if err != nil || !slices.ContainsFunc(paths, func(path string) bool { return within(target, path) }) {
			return false
		}
		info, err := fd.Info() // the link's mode is that of the descriptor
		return err == nil && info.Mode()&0o200 != 0
	})
}

func describe(process string) string {
	command, _ := os.ReadFile(process + "/comm")
	return fmt.Sprintf("process %s (%q)", filepath.Base(process), strings.TrimSpace(string(command)))
}

func within(path, dir string) bool { return dir == "/" || strings.HasPrefix(path+"/", dir+"/") }
