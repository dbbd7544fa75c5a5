package shim

import (
	"os"
	"strconv"
	"syscall"
)

// HeartbeatEnv is the environment variable that holds the eventfd on which an agent sends
// heartbeats to its shim. The shim restarts an agent that has sent a heartbeat and then stops
// sending them.
const HeartbeatEnv = "SKEIN_BEAT_FD"

// TakeHeartbeat returns a function that sends a heartbeat, or a no-op if no shim is listening. Call
// TakeHeartbeat before starting any child process, so that children do not inherit the descriptor.
func TakeHeartbeat() func() error {
	fd, err := strconv.Atoi(os.Getenv(HeartbeatEnv))
	_ = os.Unsetenv(HeartbeatEnv)
	if err != nil || fd <= 2 {
		return func() error { return nil }
	}
	syscall.CloseOnExec(fd)
	return func() error {
		one := [8]byte{0: 1, 7: 1} // nonzero in either byte order
		_, err := syscall.Write(fd, one[:])
		return os.NewSyscallError("write heartbeat", err)
	}
}
