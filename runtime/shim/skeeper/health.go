package main

import (
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/shim"
)

const (
	// heartbeatTimeout is how long an agent may go without sending a heartbeat before it is killed
	// and restarted. The timeout applies only after the first heartbeat. Containers keep running.
	heartbeatTimeout = 20 * time.Second
	// stopTimeout is how long an agent may take to stop.
	stopTimeout = 15 * time.Second
	// checkInterval is how often these timeouts are checked.
	checkInterval = 5 * time.Second
)

// heartbeatFDEnv passes the heartbeat descriptor to a re-executed shim. reloadedEnv instructs the
// new shim to restart the agent too, so that the agent runs the new build.
const (
	heartbeatFDEnv = "SKEEPER_BEAT"
	reloadedEnv    = "SKEEPER_RELOADED"
)

// health tracks the agent's liveness. Heartbeats use an eventfd, so they do not depend on a disk
// that may hang.
type health struct {
	fd            int           // eventfd that the agent writes to
	heartbeats    chan struct{} // receives a value for each read of fd
	last          time.Time     // time of this agent's last heartbeat; zero if none
	lastCheck     time.Time
	stopRequested time.Time // when the agent was asked to stop; zero if it was not
}

// newHealth reuses the eventfd inherited from the previous shim in this process, or creates one.
func newHealth() (*health, error) {
	h := &health{heartbeats: make(chan struct{})}
	fd, err := strconv.Atoi(os.Getenv(heartbeatFDEnv))
	_ = os.Unsetenv(heartbeatFDEnv)
	if err != nil || fd <= 2 {
		newFD, _, e := syscall.Syscall(syscall.SYS_EVENTFD2, 0, syscall.O_CLOEXEC, 0)
		if e != 0 {
			return nil, os.NewSyscallError("eventfd", e)
		}
		fd = int(newFD)
	}
	syscall.CloseOnExec(fd)
	h.fd = fd
	return h, nil
}

// listen forwards the agent's heartbeats for the lifetime of the process.
func (h *health) listen() {
	var count [8]byte
	for {
		n, err := syscall.Read(h.fd, count[:])
		switch {
		case err == syscall.EINTR:
		case err != nil || n != len(count):
			logLine("failed to read the agent's heartbeat")
			return
		default:
			h.heartbeats <- struct{}{}
		}
	}
}

// handleHeartbeat records a heartbeat. The first one marks the agent as ready.
func (s *supervisor) handleHeartbeat() {
	if s.agent == 0 || !s.health.stopRequested.IsZero() {
		return // from an agent that has exited or is stopping
	}
	if s.health.last.IsZero() {
		if err := atomicfile.WriteUnsynced(s.dir.AgentReady(), pidLine(s.agent)); err != nil {
			logLine("write agent.ready: " + err.Error())
		}
		notify("READY=1\nSTATUS=running, agent pid " + strconv.Itoa(s.agent))
	}
	s.health.last = time.Now()
}

// checkHealth kills an agent that is hung or does not stop. If the check itself is late, for
// example after a suspend, missing heartbeats do not indicate a hung agent and are ignored.
func (s *supervisor) checkHealth() {
	h := s.health
	now := time.Now()
	late := !h.lastCheck.IsZero() && now.Sub(h.lastCheck) > 2*checkInterval
	h.lastCheck = now
	notify("WATCHDOG=1")
	switch {
	case s.agent == 0:
	case late:
		if !h.last.IsZero() {
			h.last = now
		}
	case !h.stopRequested.IsZero() && now.Sub(h.stopRequested) > stopTimeout:
		logLine("the agent did not stop in time; killing it")
		_ = syscall.Kill(s.agent, syscall.SIGKILL)
	case h.stopRequested.IsZero() && !h.last.IsZero() && now.Sub(h.last) > heartbeatTimeout:
		logLine("the agent sent no heartbeat for " + strconv.Itoa(int(now.Sub(h.last)/time.Second)) + "s; killing and restarting it")
		_ = syscall.Kill(s.agent, syscall.SIGKILL)
	}
}

// reset clears the state of the previous agent, and discards its pending heartbeat.
func (h *health) reset() {
	h.last = time.Time{}
	h.stopRequested = time.Time{}
	select {
	case <-h.heartbeats:
	default:
	}
}

// stopAgent asks the agent to stop.
func (s *supervisor) stopAgent() {
	if s.agent != 0 {
		s.health.stopRequested = time.Now()
		_ = syscall.Kill(s.agent, syscall.SIGTERM)
	}
}

// agentEnv returns the agent's environment. The agent sends heartbeats on descriptor 3. The service
// manager's variables are removed, because they are meant only for the shim. GOTRACEBACK is removed
// too: unlike the shim, the agent must not dump core, because its memory holds keys.
func agentEnv() []string {
	env := []string{shim.HeartbeatEnv + "=3"}
	for _, v := range os.Environ() {
		switch name, _, _ := strings.Cut(v, "="); name {
		case notifySocket, "WATCHDOG_PID", "WATCHDOG_USEC", shim.HeartbeatEnv, shim.TracebackEnv:
		default:
			env = append(env, v)
		}
	}
	return env
}

const notifySocket = "NOTIFY_SOCKET"

// notify sends an sd_notify(3) message to the service manager, if there is one. It never blocks.
func notify(text string) {
	path := os.Getenv(notifySocket)
	if path == "" {
		return
	}
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC|syscall.SOCK_NONBLOCK, 0)
	if err == nil {
		err = syscall.Sendto(fd, []byte(text), syscall.MSG_NOSIGNAL, &syscall.SockaddrUnix{Name: path})
		_ = syscall.Close(fd)
	}
	if err != nil {
		logLine("notify service manager: " + err.Error())
	}
}
