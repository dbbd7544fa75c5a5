package runc

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Before the kernel moves a process into a cgroup, it waits for an RCU grace period of 15 to 25 ms,
// unless it has just moved another process. A container that starts while no others are starting
// would stall for that long. To prime the kernel, the agent moves itself into its current cgroup
// while it creates the sandbox, so that the wait overlaps with that work.

// migrationWindow is the minimum time after a move during which further moves do not wait.
const migrationWindow = 20 * time.Millisecond

// expectStart primes the kernel for a cgroup move, unless concurrent or recent starts have already
// done so. It does not block.
func (d *Driver) expectStart() {
	now := time.Now()
	last := d.lastPrimed.Load()
	if len(d.starts) > 0 || last != nil && now.Sub(*last) < migrationWindow || !d.lastPrimed.CompareAndSwap(last, &now) {
		return
	}
	go func() { // exits after the grace period
		if procs := d.groups.ownProcsFile(); procs != "" {
			_ = os.WriteFile(procs, []byte("0"), 0) // on failure, the container's start is only slower
		}
	}()
}

// ownProcsFile returns the cgroup.procs file of a cgroup that contains this process, or "" if none
// is found.
func (c *cgroups) ownProcsFile() string {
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
		// Verify membership: in a cgroup namespace the path may refer to another cgroup.
		procs := c.file(fields[2], controller, "cgroup.procs")
		if pids, err := os.ReadFile(procs); err == nil && slices.Contains(strings.Fields(string(pids)), strconv.Itoa(os.Getpid())) {
			return procs
		}
	}
	return ""
}
