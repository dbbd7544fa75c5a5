package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/skein-dev/skein/runtime/shim"
)

// A ShimService is the Service of a real shim.
type ShimService struct {
	Dir shim.Dir
	// Probe implements Ready.
	Probe func(ctx context.Context, version string) error

	shim, old, agent shim.Process
}

func running(p shim.Process) bool {
	stat, err := p.Stat()
	return err == nil && stat.State != 'Z'
}

// lastAgent returns the agent that the shim started last. It may have exited.
func (s *ShimService) lastAgent() (p shim.Process) {
	if text, err := os.ReadFile(s.Dir.AgentState()); err == nil {
		_, _ = fmt.Sscan(string(text), &p.PID, &p.Start, &p.Boot) // an incomplete record matches no process
	}
	return p
}

// Reload implements Service.
func (s *ShimService) Reload() error {
	s.old = s.lastAgent()
	s.agent = shim.Process{}
	pid, err := shim.ReadPID(s.Dir.ShimPID())
	if err == nil {
		s.shim, err = shim.Find(pid)
	}
	// The PID file may be left from an earlier boot or a shim that died. A shim precedes its agent.
	if err != nil || s.old.Boot != s.shim.Boot || s.old.Start < s.shim.Start {
		return errors.New("the shim is not running")
	}
	return os.NewSyscallError("signal the shim", syscall.Kill(pid, syscall.SIGHUP))
}

// Started implements Service.
func (s *ShimService) Started() (bool, error) {
	if !running(s.shim) {
		return false, errors.New(`the service exited; see "journalctl -u skein" on the node`)
	}
	if last := s.lastAgent(); s.agent.PID == 0 && last != s.old {
		s.agent = last
	}
	if s.agent.PID == 0 {
		return false, nil
	}
	if !running(s.agent) {
		return false, errors.New(`the agent exited; see "journalctl -u skein" on the node`)
	}
	ready, _ := shim.ReadPID(s.Dir.AgentReady()) // 0 until the agent serves
	return ready == s.agent.PID, nil
}

// KillOldAgent implements Service.
func (s *ShimService) KillOldAgent() {
	if running(s.old) {
		_ = syscall.Kill(s.old.PID, syscall.SIGKILL) // it may just have exited
	}
}

// Ready implements Service.
func (s *ShimService) Ready(ctx context.Context, version string) error { return s.Probe(ctx, version) }
