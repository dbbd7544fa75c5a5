package process

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"runtime/debug"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/cgroupfs"
	"github.com/skein-dev/skein/runtime/router"
)

// UID is the router's user and group ID. It is above the ID ranges that systemd assigns and those
// of Pods with user namespaces.
const UID = 0x7fff0000

const (
	// fallbackUID is used if the node is itself a container whose user namespace does not map UID.
	// Neither distributions nor systemd assign it.
	fallbackUID = 65533

	processName = "skein-router"
	emptyDir    = "empty" // the router's root directory, in its Dir
	cgroupName  = "router"

	// oomScore makes the kernel kill Pods before the router, unless the router uses more than half
	// of the node's memory.
	oomScore = -500
	// gcPercent trades memory for throughput while the heap is small. The collector runs more often
	// as the router's memory use approaches 1/memoryShare of the node's memory.
	gcPercent   = 200
	memoryShare = 4
	openFiles   = 1 << 20
)

// tune sets this process's name, cgroup and resource limits. Failures are not fatal, because the
// router works without these settings.
func tune(cgroup string, log *slog.Logger) {
	if err := os.WriteFile("/proc/self/comm", []byte(processName), 0); err != nil {
		log.Warn("cannot set the process name", "err", err)
	}
	if err := cgroupfs.Join(cgroup); err != nil {
		log.Warn("cannot join the router's cgroup", "err", err)
	}
	if err := os.WriteFile("/proc/self/oom_score_adj", []byte(strconv.Itoa(oomScore)), 0); err != nil {
		log.Debug("cannot set the OOM score", "err", err)
	}
	// Ignore the error: if this is not permitted, the Go runtime has already raised the soft limit
	// to the hard limit.
	_ = syscall.Setrlimit(unix.RLIMIT_NOFILE, &syscall.Rlimit{Cur: openFiles, Max: openFiles})
	debug.SetGCPercent(gcPercent)
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err == nil {
		debug.SetMemoryLimit(int64(info.Totalram) * int64(info.Unit) / memoryShare)
	}
}

// connectionLimit returns the number of client connections for which this process has descriptors.
// Each may need a second one for its backend.
func connectionLimit() int {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return router.MaxConnections
	}
	return int(min(limit.Cur/2, router.MaxConnections))
}

// confine restricts this process to an empty file system and an otherwise unused user ID, and drops
// all capabilities. The process confines itself after exec, so that this also works if the binary
// is readable only by root.
func confine() error {
	if err := os.Mkdir(emptyDir, 0o500); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := errors.Join(unix.Chroot(emptyDir), unix.Chdir("/")); err != nil {
		return fmt.Errorf("change the root directory: %w", err)
	}
	// The loop ends with EINVAL after the last capability. In a build with cgo, the first call
	// fails and the bounding set is unchanged, but no_new_privs still prevents the process from
	// gaining any capability.
	for c := uintptr(0); ; c++ {
		if _, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_CAPBSET_DROP, c, 0); errno != 0 {
			break
		}
	}
	if err := syscall.Setgroups(nil); err != nil {
		return fmt.Errorf("drop supplementary groups: %w", err)
	}
	for _, set := range []func(int) error{syscall.Setgid, syscall.Setuid} {
		err := set(UID)
		if errors.Is(err, unix.EINVAL) {
			err = set(fallbackUID)
		}
		if err != nil {
			return fmt.Errorf("change the user: %w", err)
		}
	}
	// Securebits that were inherited from a service manager can make capabilities survive setuid.
	var caps [2]unix.CapUserData
	if err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &caps[0]); err != nil {
		return fmt.Errorf("read capabilities: %w", err)
	}
	if caps[0].Permitted|caps[1].Permitted != 0 {
		return errors.New("the process kept capabilities after changing its user")
	}
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return fmt.Errorf("disable core dumps: %w", err)
	}
	return nil
}
