package runc

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// cgroups describes the host's cgroup mounts: the single v2 hierarchy, or several v1 hierarchies.
// runc creates a container's cgroups; this type reads them and removes what runc leaves behind.
type cgroups struct {
	unified     bool
	roots       []string          // mount points
	mountPoints map[string]string // v1 mount points by controller
	swap        bool              // swap can be limited
	missing     []string          // controllers that the driver uses and the host lacks
	hasCPU      bool              // the cpu controller is available
}

const cgroupMount = "/sys/fs/cgroup"

func findCgroups() (*cgroups, error) {
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	var st unix.Statfs_t
	if err := unix.Statfs(cgroupMount, &st); errors.Is(err, unix.ENOENT) {
		return nil, ErrNoCgroups
	} else if err != nil {
		return nil, &fs.PathError{Op: "statfs", Path: cgroupMount, Err: err}
	}
	c := parseCgroups(string(text), st.Type == unix.CGROUP2_SUPER_MAGIC)
	if len(c.roots) == 0 {
		return nil, ErrNoCgroups
	}
	switch {
	case c.unified:
		c.swap = true // runc skips the swap limit if the kernel lacks support
		text, err := os.ReadFile(filepath.Join(cgroupMount, "cgroup.controllers"))
		if err != nil {
			return nil, err
		}
		c.missing = missingV2(string(text))
	default:
		_, err := os.Stat(filepath.Join(c.mountPoints["memory"], "memory.memsw.limit_in_bytes"))
		c.swap = err == nil && c.mountPoints["memory"] != ""
		c.missing = c.missingV1()
	}
	c.hasCPU = !c.lacks("cpu")
	return c, nil
}

// parseCgroups parses mountinfo. In hybrid mode (v1 with an empty v2 hierarchy) it uses v1, as runc
// does.
func parseCgroups(mountinfo string, unified bool) *cgroups {
	c := &cgroups{unified: unified, mountPoints: map[string]string{}}
	for line := range strings.Lines(mountinfo) {
		before, after, ok := strings.Cut(line, " - ")
		f, g := strings.Fields(before), strings.Fields(after)
		if !ok || len(f) < 5 || len(g) < 3 || (g[0] != "cgroup" && g[0] != "cgroup2") {
			continue
		}
		if !strings.HasPrefix(f[4]+"/", cgroupMount+"/") {
			continue // mounted elsewhere by another program
		}
		c.roots = append(c.roots, f[4])
		if g[0] == "cgroup" {
			for _, option := range strings.Split(g[2], ",") {
				c.mountPoints[option] = f[4]
			}
		}
	}
	return c
}

// file returns the path of a cgroup file. controller is used only on v1.
func (c *cgroups) file(group, controller, name string) string {
	if c.unified {
		return filepath.Join(cgroupMount, group, name)
	}
	return filepath.Join(c.mountPoints[controller], group, name)
}

// oomKills returns the number of OOM kills in a cgroup, or 0 if the cgroup does not exist.
func (c *cgroups) oomKills(group string) int {
	name := "memory.oom_control"
	if c.unified {
		name = "memory.events"
	}
	text, err := os.ReadFile(c.file(group, "memory", name))
	if err != nil {
		return 0
	}
	return int(field(string(text), "oom_kill"))
}

// field returns the value for name in a file of "name value" lines.
func field(text, name string) int64 {
	for line := range strings.Lines(text) {
		if k, v, ok := strings.Cut(strings.TrimSpace(line), " "); ok && k == name {
			n, _ := strconv.ParseInt(v, 10, 64)
			return n
		}
	}
	return 0
}

// setWeight sets a cgroup's relative CPU weight, given in v1 shares. It does nothing if the cgroup
// does not exist yet or has no cpu controller.
func (c *cgroups) setWeight(group string, shares uint64) error {
	path := c.file(group, "cpu", "cpu.shares")
	value := shares
	if c.unified {
		path = c.file(group, "cpu", "cpu.weight")
		value = min(max(shares*100/1024, 1), 10000) // 100 per core
	}
	if !c.hasCPU {
		return nil
	}
	return ignoreMissing(writeControl(path, strconv.FormatUint(value, 10)))
}

// writeControl writes to an existing cgroup file.
func writeControl(path, value string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}

// kill kills all processes in a cgroup and its descendants.
func (c *cgroups) kill(group string) {
	if c.unified {
		if os.WriteFile(filepath.Join(cgroupMount, group, "cgroup.kill"), []byte("1"), 0) == nil {
			return
		}
	}
	for _, pid := range c.processes(group) {
		_ = unix.Kill(pid, unix.SIGKILL)
	}
}

// processes lists the processes in a group and its subgroups, in any hierarchy.
func (c *cgroups) processes(group string) []int {
	pids := map[int]bool{}
	for _, root := range c.roots {
		addProcesses(pids, filepath.Join(root, group))
	}
	return slices.Sorted(maps.Keys(pids))
}

// countProcesses counts the processes in a group and its subgroups. It cannot use pids.current,
// because that file counts threads.
func (c *cgroups) countProcesses(group string) int64 {
	pids := map[int]bool{}
	addProcesses(pids, c.file(group, "pids", ""))
	return int64(len(pids))
}

func addProcesses(pids map[int]bool, dir string) {
	_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.IsDir() {
			return nil //nolint:nilerr // a deleted group has no processes
		}
		text, _ := os.ReadFile(filepath.Join(path, "cgroup.procs"))
		for _, f := range strings.Fields(string(text)) {
			if pid, err := strconv.Atoi(f); err == nil && pid > 0 {
				pids[pid] = true
			}
		}
		return nil
	})
}

// remove deletes a cgroup from all hierarchies, killing any remaining processes. It retries,
// because killed processes take a moment to leave the cgroup.
func (c *cgroups) remove(group string) error {
	for wait := time.Millisecond; ; wait *= 2 {
		var errs []error
		for _, root := range c.roots {
			errs = append(errs, removeGroups(filepath.Join(root, group)))
		}
		err := errors.Join(errs...)
		if err == nil || wait > time.Second {
			return err
		}
		c.kill(group)
		time.Sleep(wait)
	}
}

// removeGroups removes a cgroup and its descendants, innermost first. The kernel allows rmdir
// although the directories contain control files.
func removeGroups(path string) error {
	if err := unix.Rmdir(path); err == nil || errors.Is(err, unix.ENOENT) {
		return nil // most cgroups have no children
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return ignoreMissing(err)
	}
	for _, e := range entries {
		if e.IsDir() {
			if err := removeGroups(filepath.Join(path, e.Name())); err != nil {
				return err
			}
		}
	}
	if err := unix.Rmdir(path); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("remove cgroup %s: %w", path, err)
	}
	return nil
}
