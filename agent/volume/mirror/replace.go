package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// exitTimeout is how long a mirror process may take to close its copies and exit.
const exitTimeout = 30 * time.Second

func (s *Supervisor) setProcessVersion(version string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.oldProcess = ""
	if version != s.cfg.Version {
		s.oldProcess = version
	}
}

// OldProcess returns the version of the mirror process, or "" if there is no process or it has the
// agent's version. known is false while the agent is connecting to it.
func (s *Supervisor) OldProcess() (version string, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.oldProcess, s.copies != nil
}

// ReplaceProcess unmounts all volumes and returns when the old mirror process has exited. A new one
// then starts. No container may use a mirrored volume during the call. Unlike Shutdown, it keeps the
// process if a volume cannot be unmounted. It stores nothing, so the next agent simply mounts the
// volumes again.
func (s *Supervisor) ReplaceProcess(ctx context.Context) error {
	defer s.resumeUnlessShutDown()

	if err := s.unmountAll(ctx); err != nil {
		return err
	}
	if err := s.stopIfUnmounted(); err != nil {
		return err
	}

	// The end of the copies is not enough: a process that is about to exit would start them again.
	ctx, cancel := context.WithTimeout(ctx, exitTimeout)
	defer cancel()
	exited := func() bool { return s.copies != nil && s.oldProcess == "" }
	if err := s.await(ctx, exited); err != nil {
		return fmt.Errorf("wait for the mirror process to exit: %w", err)
	}
	return nil
}

// stopIfUnmounted takes all copies from the mirror process, which then exits.
func (s *Supervisor) stopIfUnmounted() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.copies == nil {
		return errors.New("the mirror process is not responding")
	}
	for id, status := range s.copies {
		if !blockdev.Mount(process.MountPath(s.cfg.RunDir, id, status.Epoch)).Exists() {
			continue
		}

		problem := "it is still mounted"
		if mount := s.mounts[id]; mount != nil && mount.problem != "" {
			problem = mount.problem
		}
		return fmt.Errorf("unmount the volume of %s: %s", s.assigned[id].Claim, problem)
	}

	// A read would keep the process running. It ends with the connection, which is opened again.
	if s.reads+s.backups > 0 && s.client != nil {
		_ = s.client.conn.Close()
	}

	s.stopped = true
	s.wake.Notify()
	return nil
}

func (s *Supervisor) resumeUnlessShutDown() {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !s.shutDown {
		s.unmounting = false
		s.stopped = false
		s.wake.Notify()
	}
}
