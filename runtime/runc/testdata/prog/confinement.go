package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unsafe"
)

// confinement prints everything that a process inherits from its runtime, in a form that is
// identical for two processes started the same way.
func confinement() {
	status, err := os.ReadFile("/proc/self/status")
	check(err)
	fields := []string{"Umask", "Uid", "Gid", "Groups", "Cap", "NoNewPrivs", "Seccomp", "Speculation", "SigBlk", "SigIgn", "Cpus_allowed", "Mems_allowed", "THP"}
	for line := range strings.Lines(string(status)) {
		if slices.ContainsFunc(fields, func(f string) bool { return strings.HasPrefix(line, f) }) {
			fmt.Print(line)
		}
	}
	for _, name := range []string{"limits", "cgroup", "oom_score_adj", "personality", "timerslack_ns", "attr/current", "mountinfo"} {
		text, err := os.ReadFile("/proc/self/" + name)
		fmt.Printf("%s: %s %v\n", name, text, err != nil)
	}
	links, err := filepath.Glob("/proc/self/ns/*")
	check(err)
	for _, link := range append(links, "/proc/self/cwd", "/proc/self/exe") {
		to, err := os.Readlink(link)
		fmt.Println(link, to, err)
	}
	for fd := range 3 {
		var file syscall.Stat_t
		check(syscall.Fstat(fd, &file))
		fmt.Printf("descriptor %d: mode %o, owner %d:%d\n", fd, file.Mode, file.Uid, file.Gid)
	}
	devices, err := filepath.Glob("/dev/*")
	check(err)
	for _, device := range devices {
		var file syscall.Stat_t
		check(syscall.Lstat(device, &file))
		fmt.Printf("%s: mode %o, owner %d:%d, number %#x\n", device, file.Mode, file.Uid, file.Gid, file.Rdev)
	}
	rules, err := os.ReadFile("/sys/fs/cgroup/devices/devices.list") // cgroup v1 only
	fmt.Printf("device rules: %q %v\n", rules, err != nil)
	session, _, _ := syscall.RawSyscall(syscall.SYS_GETSID, 0, 0, 0)
	policy, _, _ := syscall.RawSyscall(syscall.SYS_SCHED_GETSCHEDULER, 0, 0, 0)
	priority, err := syscall.Getpriority(syscall.PRIO_PROCESS, 0)
	fmt.Println("leads its session:", int(session) == os.Getpid(), "scheduler:", policy, priority, err)
	fmt.Printf("arguments %q\nvariables %q\n", os.Args, os.Environ())

	const describe, sessionKeyring = 6, ^uintptr(2)
	var keyring [256]byte
	_, _, e := syscall.RawSyscall6(syscall.SYS_KEYCTL, describe, sessionKeyring, uintptr(unsafe.Pointer(&keyring)), uintptr(len(keyring)), 0, 0)
	fmt.Println("keyring:", strings.TrimRight(string(keyring[:]), "\x00"), e)

	// With these arguments every call fails, either in the kernel or in the seccomp filter. 435 is
	// clone3, and 9999 does not exist.
	for _, call := range []uintptr{syscall.SYS_UNSHARE, syscall.SYS_PIVOT_ROOT, syscall.SYS_PTRACE, syscall.SYS_MOUNT, syscall.SYS_ACCT, 435, 9999} {
		_, _, e := syscall.RawSyscall6(call, ^uintptr(0), ^uintptr(0), 0, 0, 0, 0)
		fmt.Println("system call", call, e)
	}
}
