package main

import (
	"errors"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/shim"
)

// An agent that dies is restarted immediately. The delay then doubles each time the agent dies
// within backoffReset of starting.
const (
	minRestartDelay      = 100 * time.Millisecond
	maxRestartDelay      = 3 * time.Second
	backoffReset         = 10 * time.Second
	orphanedAgentTimeout = 5 * time.Second // for the agent of a dead shim to stop
)

// usageCode is the exit code for an invalid command line.
const usageCode = 2

// A supervisor keeps the agent running and reaps children. It runs entirely on the main thread.
type supervisor struct {
	dir  shim.Dir
	argv []string
	out  *collector
	boot string

	health *health

	agent     int // PID; 0 if no agent is running
	startedAt time.Time
	delay     time.Duration
	restart   <-chan time.Time // fires when the agent should be started
	stopping  bool
	code      int // the shim's exit code
}

// run supervises the agent until it has stopped after a SIGTERM.
func (s *supervisor) run(children, signals <-chan os.Signal) error {
	released := make(chan struct{}, 1)
	go watchHold(s.dir, released)
	go s.health.listen()
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	s.reap()
	if s.agent == 0 {
		s.start()
	}
	for !s.stopping || s.agent != 0 {
		select {
		case <-children:
			s.reap()
		case <-released:
			if s.agent == 0 && !s.stopping {
				s.start()
			}
		case <-s.restart:
			s.start()
		case <-s.health.heartbeats:
			s.handleHeartbeat()
		case <-ticker.C:
			s.checkHealth()
			if s.agent == 0 {
				s.removeStaleHold() // watchHold then reports the release
			}
		case sig := <-signals:
			s.handleSignal(sig)
		}
	}
	s.out.stop()
	msg := stopMessage(len(s.out.sinks))
	logLine(msg)
	notify("STATUS=" + msg)
	_ = os.Remove(s.dir.AgentState())
	_ = os.Remove(s.dir.AgentPID())
	return os.Remove(s.dir.ShimPID())
}

func (s *supervisor) handleSignal(sig os.Signal) {
	switch {
	case sig == syscall.SIGHUP:
		if !s.stopping {
			s.reload()
		}
	case s.stopping && s.agent != 0:
		_ = syscall.Kill(s.agent, syscall.SIGKILL) // second stop signal
	default:
		s.stopping = true
		s.restart = nil
		notify("STOPPING=1")
		s.stopAgent()
	}
}

// stopMessage returns the shim's final status message.
func stopMessage(containers int) string {
	if containers == 0 {
		return "stopped; no containers are running"
	}
	return "stopped; containers still running: " + strconv.Itoa(containers) + "; they will be adopted at the next start"
}

func (s *supervisor) removeStaleHold() {
	if err := s.dir.RemoveStaleHold(); err != nil {
		logLine("remove a stale hold file: " + err.Error())
	}
}

// start starts the agent, unless the hold file exists. The agent gets SIGTERM if this shim dies,
// because the next shim starts a new agent.
func (s *supervisor) start() {
	s.restart = nil
	s.removeStaleHold()
	if exists(s.dir.Hold()) {
		return
	}

	// Reset before the fork: the new agent can send its first heartbeat before ForkExec returns.
	s.health.reset()
	pid, err := syscall.ForkExec(s.argv[0], s.argv, &syscall.ProcAttr{
		Env: agentEnv(), Files: []uintptr{0, 1, 2, uintptr(s.health.fd)},
		Sys: &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM},
	})
	s.startedAt = time.Now()
	if err != nil {
		logLine("start agent: " + err.Error())
		s.scheduleRestart()
		return
	}
	s.agent = pid
	notify("STATUS=starting, agent pid " + strconv.Itoa(pid))
	if err := s.recordAgent(); err != nil {
		logLine("record agent pid: " + err.Error())
	}
}

func (s *supervisor) recordAgent() error {
	stat, err := shim.ReadStat(s.agent)
	if err != nil {
		return err
	}
	state := strconv.Itoa(s.agent) + " " + strconv.FormatUint(stat.Start, 10) + " " + s.boot + "\n"
	return errors.Join(atomicfile.WriteUnsynced(s.dir.AgentState(), []byte(state)), atomicfile.WriteUnsynced(s.dir.AgentPID(), pidLine(s.agent)))
}

// scheduleRestart schedules the next start of the agent.
func (s *supervisor) scheduleRestart() {
	if s.stopping {
		return
	}
	if time.Since(s.startedAt) >= backoffReset {
		s.delay = 0
	}
	s.restart = time.After(s.delay)
	s.delay = min(max(2*s.delay, minRestartDelay), maxRestartDelay)
}

// reap reaps all children that have exited. An orphan's exit status is written to disk first. If
// the write fails, a process that holds a pidfd can still get the status from the kernel.
func (s *supervisor) reap() {
	for {
		pid, status := peekExited()
		if pid == 0 {
			return
		}
		if pid == s.agent {
			reap(pid)
			s.agent = 0
			_ = os.Remove(s.dir.AgentPID())
			_ = os.Remove(s.dir.AgentReady())
			if !s.stopping {
				logLine("the agent exited: " + describeStatus(status))
				notify("STATUS=agent exited (" + describeStatus(status) + "); containers are still running")
			}
			s.stopIfFatal(status)
			s.scheduleRestart()
			continue
		}
		stat, err := shim.ReadStat(pid)
		if err == nil {
			err = s.dir.WriteExit(shim.Exit{PID: pid, Start: stat.Start, Status: status, Time: time.Now()})
		}
		if err != nil {
			logLine("record exit status of " + strconv.Itoa(pid) + " (" + describeStatus(status) + "): " + err.Error())
		}
		reap(pid)
	}
}

// stopIfFatal stops the shim if the agent's exit code means that a restart would not help.
func (s *supervisor) stopIfFatal(status syscall.WaitStatus) {
	if s.stopping || !status.Exited() {
		return
	}
	var reason string
	switch status.ExitStatus() {
	case shim.ExitUsage:
		s.code = usageCode
		reason = "its configuration is invalid"
	case shim.ExitRemoved:
		s.code = shim.ExitRemoved
		reason = "this node was removed from its cluster"
	default:
		return
	}
	logLine("not restarting the agent: " + reason)
	s.stopping = true
	notify("STOPPING=1")
}

func describeStatus(status syscall.WaitStatus) string {
	if status.Signaled() {
		return "signal " + strconv.Itoa(int(status.Signal()))
	}
	return "exit code " + strconv.Itoa(status.ExitStatus())
}

// adopt looks for the agent of a previous shim. If the previous shim re-executed itself in this
// process after a SIGHUP, the agent is adopted. Otherwise the agent is stopped.
func (s *supervisor) adopt() error {
	text, err := os.ReadFile(s.dir.AgentState())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var p shim.Process
	if f := strings.Fields(string(text)); len(f) == 3 {
		p.PID, _ = strconv.Atoi(f[0])
		p.Start, _ = strconv.ParseUint(f[1], 10, 64)
		p.Boot = f[2]
	}
	stat, err := p.Stat()
	if err != nil {
		return nil //nolint:nilerr // the agent has exited
	}
	if stat.Parent == os.Getpid() {
		s.agent = p.PID
		s.startedAt = time.Now()
		if os.Getenv(reloadedEnv) != "" {
			s.stopAgent() // restart it with the new build
		}
		return atomicfile.WriteUnsynced(s.dir.AgentPID(), pidLine(p.PID))
	}
	return stopOrphanedAgent(p)
}

// stopOrphanedAgent stops an agent whose shim has died.
func stopOrphanedAgent(p shim.Process) error {
	logLine("stopping an agent left by a shim that died: pid " + strconv.Itoa(p.PID))
	sig := syscall.SIGTERM
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		stat, err := p.Stat()
		if err != nil || stat.State == 'Z' {
			return nil //nolint:nilerr // the agent has exited
		}
		if time.Since(start) > orphanedAgentTimeout {
			sig = syscall.SIGKILL
		}
		if err := syscall.Kill(p.PID, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
			return err
		}
	}
}

// reload executes a new shim in place. The new shim keeps this process's children and finds the
// agent through agent.state. If the exec fails, this shim continues.
func (s *supervisor) reload() {
	argv := os.Args
	path := "/proc/self/exe"
	env := shim.Environ()
	if args, err := s.dir.ReloadArgs(); err == nil {
		argv = args
		path = args[0]
		env = append(env, reloadedEnv+"=1")
	}
	keepOnExec(s.health.fd)
	env = append(env, heartbeatFDEnv+"="+strconv.Itoa(s.health.fd))
	notify("RELOADING=1\nSTATUS=replacing the shim")
	if held := s.out.prepareExec(); held != "" {
		env = append(env, heldFDsEnv+"="+held)
	}
	err := syscall.Exec(path, argv, env)
	logLine("reload " + path + ": " + err.Error())
	syscall.CloseOnExec(s.health.fd)
	s.out.resume()
	notify("READY=1\nSTATUS=reload failed; still running the old build: " + err.Error())
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// watchHold signals released when the hold file is removed.
func watchHold(dir shim.Dir, released chan<- struct{}) {
	fd, err := syscall.InotifyInit1(syscall.IN_CLOEXEC)
	if err == nil {
		_, err = syscall.InotifyAddWatch(fd, string(dir), syscall.IN_DELETE|syscall.IN_MOVED_FROM)
	}
	if err != nil {
		logLine("watch hold file: " + err.Error())
		return
	}
	buf := make([]byte, 2048)
	for {
		n, err := syscall.Read(fd, buf)
		if err != nil && !errors.Is(err, syscall.EINTR) {
			return
		}
		shim.Events(buf[:max(n, 0)], func(_ int32, _ uint32, name string) {
			if name != "hold" {
				return
			}
			select {
			case released <- struct{}{}:
			default: // a signal is already pending
			}
		})
	}
}
