package runc

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Before the kernel moves a process into a cgroup it waits for a grace period of RCU, 15 to 25 ms,
// unless it has moved one a moment before. A container that starts alone would stand still for that
// long. So the agent moves itself to where it is while it makes the sandbox, and the waits overlap.

// migrationLasts is how long the kernel stays ready after a move, at the least.
const migrationLasts = 20 * time.Millisecond

// expectStart has the kernel get ready for a container, unless others keep it so. It does not wait.
func (d *Driver) expectStart() {
	now, last := time.Now(), d.expected.Load()
	if len(d.starts) > 0 || last != nil && now.Sub(*last) < migrationLasts || !d.expected.CompareAndSwap(last, &now) {
		return
	}
	go func() { // ends with the grace period
		if procs := d.groups.own(); procs != "" {
			_ = os.WriteFile(procs, []byte("0"), 0) // else the container waits itself
		}
	}()
}

// own returns the file cgroup.procs of a group that this process is in; "": none is known.
func (c *cgroups) own() string {
	text, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return ""
	}
	controller := "pids"
	if c.unified {
		controller = ""
	}
	for line := range strings.Lines(string(text)) {
		fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
		if len(fields) != 3 || fields[1] != controller || !filepath.IsAbs(fields[2]) {
			continue
		}
		// In a cgroup namespace the path may lead to another group.
		procs := c.file(fields[2], controller, "cgroup.procs")
		if pids, err := os.ReadFile(procs); err == nil && slices.Contains(strings.Fields(string(pids)), strconv.Itoa(os.Getpid())) {
			return procs
		}
	}
	return ""
}
