package install

import (
	"context"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// rpmInterval limits how often rpm runs, because the leader polls hosts during an operation.
	rpmInterval = time.Minute
	rpmTimeout  = 2 * time.Second
)

// rebootMarkers are the files with which Debian, Ubuntu and SUSE request a reboot.
var rebootMarkers = []string{"var/run/reboot-required", "run/reboot-needed"}

// rebootPackages are the RPM packages whose updates take effect only after a reboot.
var rebootPackages = []string{
	"kernel", "kernel-core", "kernel-rt", "kernel-uek", "linux-firmware", "microcode_ctl", "glibc", "systemd", "dbus", "dbus-broker", "dbus-daemon",
}

// A RebootCheck finds out whether an update of the operating system needs a reboot.
type RebootCheck struct {
	system System
	root   string

	mu         sync.Mutex
	nextQuery  time.Duration // the uptime at which rpm may run again
	rpmUpdates []time.Time
}

// NewRebootCheck returns a RebootCheck for the system whose files are in root.
func NewRebootCheck(system System, root string) *RebootCheck {
	return &RebootCheck{system: system, root: root}
}

// Required reports whether the host needs a reboot, and for how long it has. Red Hat's distributions
// create no marker, and neither does Debian without unattended-upgrades, so it also looks for updates
// since the boot.
func (c *RebootCheck) Required() (due time.Duration, required bool) {
	times := slices.Concat(c.markers(), c.kernelUpdates(), c.packageUpdates())
	if len(times) == 0 {
		return 0, false
	}
	return max(0, time.Since(slices.MinFunc(times, time.Time.Compare))), true
}

// markers returns when the markers were created. Each further update modifies them.
func (c *RebootCheck) markers() (times []time.Time) {
	for _, name := range rebootMarkers {
		var st unix.Statx_t
		if unix.Statx(unix.AT_FDCWD, filepath.Join(c.root, name), 0, unix.STATX_MTIME|unix.STATX_BTIME, &st) != nil {
			continue
		}
		times = append(times, time.Unix(st.Mtime.Sec, 0))
		if st.Mask&unix.STATX_BTIME != 0 {
			times = append(times, time.Unix(st.Btime.Sec, 0))
		}
	}
	return times
}

// sinceBoot reports whether t is within this boot. A time in the future is from a wrong clock, and
// would still be after the next boot.
func (c *RebootCheck) sinceBoot(t time.Time) bool {
	age := time.Since(t)
	return age >= 0 && age < c.system.Now().Uptime
}

func (c *RebootCheck) kernelUpdates() (times []time.Time) {
	kernels, _ := filepath.Glob(filepath.Join(c.root, "boot/vmlinu[xz]-*")) // the pattern is valid
	for _, path := range kernels {
		var st unix.Stat_t
		err := unix.Stat(path, &st)
		installed := time.Unix(st.Ctim.Unix()) // the modification time is that of the build
		if err == nil && c.sinceBoot(installed) {
			times = append(times, installed)
		}
	}
	return times
}

// packageUpdates asks rpm itself. "needs-restarting" is optional, and has the same exit code for an
// error as for a necessary reboot.
func (c *RebootCheck) packageUpdates() []time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	uptime := c.system.Now().Uptime
	if len(c.rpmUpdates) > 0 || uptime < c.nextQuery {
		return c.rpmUpdates
	}
	c.nextQuery = uptime + rpmInterval

	ctx, cancel := context.WithTimeout(context.Background(), rpmTimeout)
	defer cancel()
	query := []string{"--query", "--all", "--nodigest", "--nosignature", "--queryformat", `%{INSTALLTIME}\n`}
	out, err := c.system.Run(ctx, nil, "rpm", slices.Concat(query, rebootPackages)...)
	if err != nil { // most likely, the host has no rpm
		return nil
	}

	for text := range strings.FieldsSeq(out) {
		seconds, err := strconv.ParseInt(text, 10, 64)
		installed := time.Unix(seconds, 0)
		if err == nil && c.sinceBoot(installed) {
			c.rpmUpdates = append(c.rpmUpdates, installed)
		}
	}
	return c.rpmUpdates
}
