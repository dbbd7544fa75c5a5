package main

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"syscall"
	"unsafe"
)

// Constants that package syscall lacks.
const (
	prSetChildSubreaper = 36
	idAll               = 0 // P_ALL
	waitExited          = 4 // WEXITED
	codeExited          = 1 // CLD_EXITED
	codeDumped          = 3 // CLD_DUMPED
	setPipeSize         = 1031
)

// heldFDsEnv is the environment variable that lists the descriptors that a re-executed shim
// inherits. FIFOs stay open so that their content is not lost if a container exits during the exec.
// Terminals are listed as FD:ID, because they cannot be reopened.
const heldFDsEnv = "SKEEPER_HELD"

func takeInherited() (fds []int, terminals map[string]int) {
	list := os.Getenv(heldFDsEnv)
	_ = os.Unsetenv(heldFDsEnv)
	terminals = map[string]int{}
	for text := range strings.FieldsSeq(list) {
		number, id, terminal := strings.Cut(text, ":")
		fd, err := strconv.Atoi(number)
		if err != nil || fd <= 2 {
			continue
		}
		syscall.CloseOnExec(fd)
		if terminal {
			terminals[id] = fd
			continue
		}
		fds = append(fds, fd)
	}
	return fds, terminals
}

func keepOnExec(fd int) {
	_, _, _ = syscall.Syscall(syscall.SYS_FCNTL, uintptr(fd), syscall.F_SETFD, 0)
}

func becomeSubreaper() error {
	_, _, e := syscall.Syscall(syscall.SYS_PRCTL, prSetChildSubreaper, 1, 0)
	if e != 0 {
		return os.NewSyscallError("become subreaper", e)
	}
	return nil
}

// lockFile takes the lock, or returns an error if another shim holds it.
func lockFile(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = f.Close()
		return nil, errors.New("another shim is using this directory: lock " + path + ": " + err.Error())
	}
	return f, nil
}

// peekExited returns a child that has exited, without reaping it. It returns 0 if there is none.
func peekExited() (pid int, status syscall.WaitStatus) {
	var info [128]byte // siginfo_t
	for {
		_, _, e := syscall.Syscall6(syscall.SYS_WAITID, idAll, 0, uintptr(unsafe.Pointer(&info)),
			waitExited|syscall.WNOHANG|syscall.WNOWAIT, 0, 0)
		if e == syscall.EINTR {
			continue
		}
		if e != 0 {
			return 0, 0
		}
		break
	}
	field := func(offset int) int32 { return *(*int32)(unsafe.Pointer(&info[offset])) }
	code := field(8)
	value := uint32(field(24))
	switch code {
	case codeExited:
		return int(field(16)), syscall.WaitStatus(value << 8)
	case codeDumped:
		return int(field(16)), syscall.WaitStatus(value | 0x80)
	default:
		return int(field(16)), syscall.WaitStatus(value)
	}
}

func reap(pid int) {
	for {
		if _, err := syscall.Wait4(pid, nil, 0, nil); err != syscall.EINTR {
			return
		}
	}
}

func pidLine(pid int) []byte { return append(strconv.AppendInt(nil, int64(pid), 10), '\n') }
