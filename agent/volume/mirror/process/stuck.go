package process

import (
	"errors"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/shim"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// maxExitHeartbeats is the number of heartbeats that an agent's exit may take.
const maxExitHeartbeats = 2

var errAgentStuck = errors.New("the agent cannot exit while the volume waits for room")

// peerProcess returns the process at the other end of a connection, or the zero value.
func peerProcess(conn net.Conn) (peer shim.Process) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return peer
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return peer
	}

	_ = raw.Control(func(fd uintptr) { // fails only if the connection is closed
		if cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
			peer, _ = shim.Find(int(cred.Pid)) // zero if it has exited
		}
	})
	return peer
}

// releaseStuckAgent ends the epochs of the full volumes if the agent cannot finish its exit. A thread
// that waits for a volume cannot be killed, and the shim starts no new agent until the old one is
// gone. The node would otherwise have none until its disk had room. It is called at each heartbeat.
func (s *server) releaseStuckAgent() {
	s.mu.Lock()
	defer s.mu.Unlock()

	agent := s.agent
	if agent == nil {
		return
	}

	var full []*mirror.Device
	for _, running := range s.copies {
		if device := running.copy.Device(); device != nil && running.copy.Status().Full {
			full = append(full, device)
		}
	}
	if len(full) == 0 || !isExiting(agent.process) {
		agent.exitHeartbeats = 0
		return
	}

	agent.exitHeartbeats++
	if agent.exitHeartbeats <= maxExitHeartbeats {
		return
	}
	for _, device := range full {
		device.End(errAgentStuck)
	}
}

// isExiting reports whether a process has exited or was killed, but still has a thread.
func isExiting(p shim.Process) bool {
	if _, err := p.Stat(); err != nil {
		return false
	}

	status, err := os.ReadFile("/proc/" + strconv.Itoa(p.PID) + "/status")
	return err == nil && showsExit(string(status))
}

// showsExit implements isExiting for the content of /proc/PID/status, which describes the main thread.
func showsExit(status string) bool {
	fields := map[string]string{}
	for line := range strings.Lines(status) {
		name, value, _ := strings.Cut(line, ":")
		fields[name] = strings.TrimSpace(value)
	}

	if strings.HasPrefix(fields["State"], "Z") {
		return fields["Threads"] != "1"
	}
	pending, _ := strconv.ParseUint(fields["SigPnd"], 16, 64) // 0 if it is missing
	return pending&(1<<(unix.SIGKILL-1)) != 0
}
