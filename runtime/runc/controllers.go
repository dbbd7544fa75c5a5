package runc

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-dev/skein/runtime/container"
)

// ErrNoCgroups is returned if the host has no cgroup hierarchy.
var ErrNoCgroups = errors.New("no cgroups are mounted")

// EnableMemoryCgroup describes how to enable the memory controller.
const EnableMemoryCgroup = "add cgroup_enable=memory to the kernel command line (on Raspberry Pi OS: /boot/firmware/cmdline.txt) and reboot"

// MissingControllers returns the cgroup controllers that the driver uses and the host lacks.
func MissingControllers() ([]string, error) {
	c, err := findCgroups()
	if err != nil {
		return nil, err
	}
	return c.missing, nil
}

// missingV2 returns the missing controllers, given the root's cgroup.controllers. CPU accounting,
// the freezer and device rules need no controller in cgroup v2.
func missingV2(available string) []string {
	return slices.DeleteFunc([]string{"cpu", "memory", "pids"}, func(name string) bool {
		return slices.Contains(strings.Fields(available), name)
	})
}

// missingV1 returns the controllers that are not mounted, or whose mount is hidden by another
// mount.
func (c *cgroups) missingV1() []string {
	return slices.DeleteFunc([]string{"cpu", "cpuacct", "devices", "freezer", "memory", "pids"}, func(name string) bool {
		if c.mountPoints[name] == "" {
			return false
		}
		_, err := os.Stat(filepath.Join(c.mountPoints[name], "cgroup.procs"))
		return err == nil
	})
}

func (c *cgroups) lacks(controller string) bool { return slices.Contains(c.missing, controller) }

// supported returns r without the CPU weight and the process limit if the host cannot apply them,
// because they are not essential. If the host cannot apply a memory or CPU limit that the user set,
// supported returns an error.
func (c *cgroups) supported(r container.Resources) (container.Resources, error) {
	if r.MemoryBytes > 0 && c.lacks("memory") {
		return r, errors.New("the container has a memory limit, but this node has no memory cgroup: " + EnableMemoryCgroup)
	}
	if c.lacks("cpu") {
		if r.CPUMilli > 0 {
			return r, errors.New("the container has a CPU limit, but this node has no cpu cgroup")
		}
		r.CPUShares = 0
	}
	if c.lacks("pids") {
		r.PIDs = 0
	}
	return r, nil
}
