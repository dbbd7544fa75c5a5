package lab

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// mount is one line of mountinfo.
type mount struct{ point, kind string }

func mounts() ([]mount, error) {
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, fmt.Errorf("list mounts: %w", err)
	}
	var out []mount
	for line := range strings.Lines(string(text)) {
		left, right, ok := strings.Cut(line, " - ")
		f, kind := strings.Fields(left), strings.Fields(right)
		if !ok || len(f) < 5 || len(kind) == 0 {
			continue
		}
		out = append(out, mount{point: unescape(f[4]), kind: kind[0]})
	}
	return out, nil
}

// unescape decodes octal escapes such as \040.
func unescape(s string) string {
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+4 <= len(s) {
			if c, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(c))
				i += 3
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

// unmountBelow unmounts dir and everything below it, in reverse mount order. Busy mounts are
// detached lazily.
func unmountBelow(dir string) error {
	return unmount(dir, func(point string) bool { return point == dir || strings.HasPrefix(point, dir+"/") })
}

// unmountInside is like unmountBelow, but leaves dir itself mounted.
func unmountInside(dir string) error {
	return unmount(dir, func(point string) bool { return strings.HasPrefix(point, dir+"/") })
}

func unmount(dir string, match func(point string) bool) error {
	for range 8 { // mounts may be stacked on one mount point
		all, err := mounts()
		if err != nil {
			return err
		}
		all = slices.DeleteFunc(all, func(m mount) bool { return !match(m.point) })
		if len(all) == 0 {
			return nil
		}
		for _, m := range slices.Backward(all) {
			if err := unix.Unmount(m.point, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
				return fmt.Errorf("unmount %s: %w", m.point, err)
			}
		}
	}
	return fmt.Errorf("mounts under %s keep reappearing", dir)
}

// cgroupDirs returns the directories of a cgroup in all hierarchies where it exists.
func cgroupDirs(path string) ([]string, error) {
	all, err := mounts()
	if err != nil {
		return nil, err
	}
	var out []string
	for _, m := range all {
		if m.kind != "cgroup" && m.kind != "cgroup2" {
			continue
		}
		dir := filepath.Join(m.point, path)
		if _, err := os.Stat(dir); err == nil {
			out = append(out, dir)
		}
	}
	return out, nil
}

// cgroupTree returns dir and its descendants, children before parents.
func cgroupTree(dir string) ([]string, error) {
	var out []string
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist): // removed during the walk
		case err != nil:
			return err
		case e.IsDir():
			out = append(out, path)
		}
		return nil
	})
	slices.Reverse(out)
	return out, err
}

// cgroupProcesses returns the processes in a cgroup and its descendants. It thaws frozen cgroups,
// because SIGKILL has no effect on a frozen process.
func cgroupProcesses(path string) ([]process, error) {
	dirs, err := cgroupDirs(path)
	if err != nil {
		return nil, err
	}
	seen := map[int]bool{}
	var out []process
	for _, top := range dirs {
		all, err := cgroupTree(top)
		if err != nil {
			return nil, fmt.Errorf("walk cgroup %s: %w", top, err)
		}
		for _, dir := range all {
			thaw(dir)
			text, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
			if err != nil {
				continue // removed concurrently
			}
			for _, f := range strings.Fields(string(text)) {
				pid, err := strconv.Atoi(f)
				if err != nil || seen[pid] || pid == os.Getpid() {
					continue
				}
				seen[pid] = true
				if p, ok := findProcess(pid); ok {
					out = append(out, p)
				}
			}
		}
	}
	return out, nil
}

// thawAndList returns a function that thaws the cgroup at path and lists the processes in the given
// network namespaces. A container that has not started yet has a frozen init process in its node's
// namespace. The shim dies with the node, so nothing else would thaw that process.
func thawAndList(path string, netns ...string) func() ([]process, error) {
	return func() ([]process, error) {
		dirs, err := cgroupDirs(path)
		if err != nil {
			return nil, err
		}
		for _, top := range dirs {
			all, err := cgroupTree(top)
			if err != nil {
				return nil, fmt.Errorf("walk cgroup %s: %w", top, err)
			}
			for _, dir := range all {
				thaw(dir)
			}
		}
		return netnsProcesses(netns...)
	}
}

// thaw unfreezes a cgroup. It tries the files of both cgroup v1 and v2; only one exists.
func thaw(dir string) {
	for file, value := range map[string]string{"freezer.state": "THAWED", "cgroup.freeze": "0"} {
		if f, err := os.OpenFile(filepath.Join(dir, file), os.O_WRONLY, 0); err == nil {
			_, _ = f.WriteString(value) // after a failure, killAll times out and reports the processes
			_ = f.Close()
		}
	}
}

// removeCgroup removes an empty cgroup and its descendants from every hierarchy. It may fail with
// EBUSY for a short time after the last process exits.
func removeCgroup(path string) error {
	dirs, err := cgroupDirs(path)
	if err != nil {
		return err
	}
	var errs []error
	for _, top := range dirs {
		all, err := cgroupTree(top)
		errs = append(errs, err)
		for _, dir := range all {
			if err := unix.Rmdir(dir); err != nil && !errors.Is(err, unix.ENOENT) {
				errs = append(errs, fmt.Errorf("remove cgroup %s: %w", dir, err))
			}
		}
	}
	return errors.Join(errs...)
}
