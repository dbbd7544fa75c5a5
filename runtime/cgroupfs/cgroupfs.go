// Package cgroupfs places skein's long-lived helper processes in cgroups of their own.
package cgroupfs

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// cgroupDirs returns the directories of a cgroup in all hierarchies, or nil if group is "". It
// skips the cpuset hierarchy of cgroup v1, where a new group has no CPUs.
func cgroupDirs(group string) ([]string, error) {
	if group == "" {
		return nil, nil
	}
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	var dirs []string
	for line := range strings.Lines(string(text)) {
		before, after, _ := strings.Cut(line, " - ")
		mount, source := strings.Fields(before), strings.Fields(after)
		if len(mount) < 5 || len(source) < 3 || !strings.HasPrefix(mount[4]+"/", "/sys/fs/cgroup/") {
			continue
		}
		if source[0] == "cgroup2" || source[0] == "cgroup" && !strings.Contains(source[2], "cpuset") {
			dirs = append(dirs, filepath.Join(mount[4], group))
		}
	}
	return dirs, nil
}

// Join moves this process out of the cgroup of the agent's service, into a cgroup next to
// those of the containers. It exempts the cgroup from systemd-oomd, which ignores oom_score_adj.
func Join(group string) error { return Move(os.Getpid(), group) }

// Move is like Join for another process.
func Move(pid int, group string) error {
	dirs, err := cgroupDirs(group)
	errs := []error{err}
	for _, dir := range dirs {
		err := os.MkdirAll(dir, 0o755)
		if err == nil {
			// This fails on cgroup v1, which systemd-oomd does not support either.
			_ = unix.Setxattr(dir, "user.oomd_omit", []byte("1"), 0)

			err = os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strconv.Itoa(pid)), 0)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Remove removes a cgroup if it is empty.
func Remove(group string) {
	dirs, _ := cgroupDirs(group) // a leftover cgroup is harmless
	for _, dir := range dirs {
		_ = unix.Rmdir(dir)
	}
}
