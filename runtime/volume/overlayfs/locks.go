package overlayfs

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"

	"github.com/skein-dev/skein/runtime/disk"
)

// A heldLock is a locked file, as its process sees it.
type heldLock struct {
	process string // the directory in /proc
	mountID int
	path    string
}

// checkLocks returns an error if a process outside the given Pods holds a lock in one of the parts. An
// overlay has locks of its own, so the rehearsal would read a file that is being changed.
//
// It reads the descriptors of all processes, because /proc/locks has neither paths nor every owner.
func checkLocks(table mountTable, parts []part, pods []string) error {
	processes, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return err
	}

	for _, process := range processes {
		if inPods(process, pods) {
			continue
		}
		for _, lock := range locksOf(process) {
			if path := lock.pathIn(table, parts); path != "" {
				name, _ := os.ReadFile(process + "/comm")
				return fmt.Errorf("process %s (%s), which is not part of the project, holds a lock on %s",
					filepath.Base(process), strings.TrimSpace(string(name)), disk.QuotePath(path))
			}
		}
	}
	return nil
}

// inPods reports whether a process is in the cgroup of one of the Pods.
func inPods(process string, pods []string) bool {
	text, _ := os.ReadFile(process + "/cgroup") // a process that has exited has no locks
	names := strings.FieldsFunc(string(text), func(r rune) bool { return r == '/' || r == '\n' })
	return slices.ContainsFunc(pods, func(pod string) bool { return slices.Contains(names, pod) })
}

// locksOf ignores errors, because descriptors come and go.
func locksOf(process string) (locks []heldLock) {
	descriptors, _ := os.ReadDir(process + "/fd")
	for _, fd := range descriptors {
		path, _ := os.Readlink(process + "/fd/" + fd.Name())
		if !filepath.IsAbs(path) || strings.HasSuffix(path, " (deleted)") {
			continue
		}

		info, _ := os.ReadFile(process + "/fdinfo/" + fd.Name())
		if mountID, locked := parseDescriptor(string(info)); locked {
			locks = append(locks, heldLock{process: process, mountID: mountID, path: path})
		}
	}
	return locks
}

// parseDescriptor parses a file in /proc/PID/fdinfo. A lease is no lock, because any reader can break it.
func parseDescriptor(info string) (mountID int, locked bool) {
	for line := range strings.Lines(info) {
		name, value, _ := strings.Cut(line, ":")
		switch name {
		case "mnt_id":
			mountID, _ = strconv.Atoi(strings.TrimSpace(value))
		case "lock":
			locked = locked || !strings.Contains(value, "LEASE")
		}
	}
	return mountID, locked
}

// pathIn returns the host's name of the locked file if it is in one of the parts, or "".
func (h heldLock) pathIn(table mountTable, parts []part) string {
	mount := findMount(table.mounts, h.mountID)
	if mount == nil {
		mount = findMount(mountsOf(h.process), h.mountID)
	}
	if mount == nil {
		return ""
	}

	file := locate(mount, h.path)
	for _, p := range parts {
		if p.location().contains(file) {
			return filepath.Join(p.path, relative(file.path, p.location().path))
		}
	}
	return ""
}

func mountsOf(process string) []*mountinfo.Info {
	file, err := os.Open(process + "/mountinfo")
	if err != nil {
		return nil
	}
	defer file.Close()

	mounts, _ := mountinfo.GetMountsFromReader(file, nil)
	return mounts
}
