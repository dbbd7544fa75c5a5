package process

import (
	"net"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/shim"
)

func TestShowsExit(t *testing.T) {
	for name, tt := range map[string]struct {
		status string
		want   bool
	}{
		"running":                {"State:\tS (sleeping)\nThreads:\t9\nSigPnd:\t0000000000000000\n", false},
		"waits for a volume":     {"State:\tD (disk sleep)\nThreads:\t9\nSigPnd:\t0000000000004000\n", false},
		"main thread is stuck":   {"State:\tD (disk sleep)\nThreads:\t1\nSigPnd:\t0000000000000100\n", true},
		"another one is stuck":   {"State:\tZ (zombie)\nThreads:\t2\nSigPnd:\t0000000000000000\n", true},
		"exited, but not reaped": {"State:\tZ (zombie)\nThreads:\t1\nSigPnd:\t0000000000000100\n", false},
		"empty":                  {"", false},
	} {
		if got := showsExit(tt.status); got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}

func TestRunningAgentIsNotExiting(t *testing.T) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fds[1])
	file := os.NewFile(uintptr(fds[0]), "socket")
	defer file.Close()
	conn, err := net.FileConn(file)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	agent := peerProcess(conn)
	if agent.PID != os.Getpid() {
		t.Errorf("the peer is %+v, want this process", agent)
	}
	if isExiting(agent) || isExiting(shim.Process{}) {
		t.Error("a running or unknown process counts as exiting")
	}
}
