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

// checkUnused returns an error if a container mounts a part of path, or a process has one of its files open
// for writing. name is the path as the user knows it. Processes that exit meanwhile do not count.
func checkUnused(path, name string) error {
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
		root, err := os.Stat(process + "/root")
		inContainer := err == nil && !os.SameFile(root, hostRoot)
		switch {
		case inContainer && place.isMountedBy(process):
			return fmt.Errorf("another container mounts %s: %s", name, describe(process))
		case !inContainer && writesTo(process, path):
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

func (l location) isMountedBy(process string) bool {
	table, err := os.Open(process + "/mountinfo")
	if err != nil {
		return false
	}
	defer table.Close()

	mounts, _ := mountinfo.GetMountsFromReader(table, nil)
	return slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool {
		return m.Major == l.major && m.Minor == l.minor && within(m.Root, l.path)
	})
}

func writesTo(process, path string) bool {
	descriptors, _ := os.ReadDir(process + "/fd")
	return slices.ContainsFunc(descriptors, func(fd os.DirEntry) bool {
		target, err := os.Readlink(process + "/fd/" + fd.Name())
		if err != nil || !within(target, path) {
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
