// Package helper has what the processes that outlive the agent need to start.
package helper

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// timerSlack is the kernel's default. The agent's is higher.
const timerSlack = 50 * time.Microsecond

// Start starts cmd with no_new_privs, and without the agent's priority and timer slack.
// These are per-thread attributes, so it sets them on a dedicated thread that exits afterward.
func Start(cmd *exec.Cmd) error {
	result := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() { // the main thread cannot exit, so keep it locked and use another
			defer runtime.UnlockOSThread()
			result <- Start(cmd)
			return
		}
		_ = unix.Setpriority(unix.PRIO_PROCESS, 0, 0) // a helper works at any priority
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(timerSlack), 0, 0, 0)
		if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
			result <- fmt.Errorf("set no_new_privs: %w", err)
			return
		}
		result <- cmd.Start()
	}()
	return <-result
}

// CloseInherited closes the descriptors that the agent inherited from its parent and passed on to
// this process. It recognizes them by the missing close-on-exec flag, which is set on all
// descriptors that this process has opened.
func CloseInherited() error {
	entries, err := os.ReadDir("/proc/self/fd")
	for _, e := range entries {
		fd, _ := strconv.Atoi(e.Name())
		flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0)
		if err == nil && fd > unix.Stderr && flags&unix.FD_CLOEXEC == 0 {
			unix.Close(fd)
		}
	}
	return err
}

// BuildID returns an identifier for a binary. A running process keeps its binary's inode allocated,
// so a replacement binary always has a different inode and therefore a different ID.
func BuildID(program string) (string, error) {
	var st unix.Stat_t
	if err := unix.Stat(program, &st); err != nil {
		return "", &fs.PathError{Op: "stat", Path: program, Err: err}
	}
	return fmt.Sprintf("%x-%x-%x-%x", st.Dev, st.Ino, st.Size, st.Mtim.Nano()), nil
}
