package main

import (
	"syscall"
	"unsafe"
)

// pause is the init process of a PID namespace that a Pod's containers share. It keeps the
// namespace alive when containers exit. Orphans are reparented to this process, and the kernel
// reaps them. No signal from inside the namespace can kill the process, because the kernel discards
// signals for which an init process has no handler. pause never returns.
func pause() {
	const (
		signals   = 64
		ignore    = 1  // SIG_IGN
		maskBytes = 8  // size of the kernel's signal set
		actBytes  = 64 // larger than any struct sigaction; all zeros is SIG_DFL
	)
	for n := 1; n <= signals; n++ {
		var act [actBytes / 8]uint64
		if syscall.Signal(n) == syscall.SIGCHLD {
			act[0] = ignore // the kernel reaps children automatically
		}
		_, _, _ = syscall.RawSyscall6(syscall.SYS_RT_SIGACTION, uintptr(n), uintptr(unsafe.Pointer(&act)), 0, maskBytes, 0, 0)
	}
	for {
		_ = syscall.Pause()
	}
}
