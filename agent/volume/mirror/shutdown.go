package mirror

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/runtime/cgroupfs"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// stopTimeout is how long Shutdown waits for the copies to stop, even after its context is done.
const stopTimeout = 3 * time.Second

// Shutdown unmounts all volumes and stops the mirror process, after the node's Pods have stopped.
// When ctx is done, it stops the process regardless, which is like a power failure. Resume undoes it.
func (s *Supervisor) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.shutDown = true
	s.mu.Unlock()

	unmountErr := s.unmountAll(ctx)
	stopErr := s.stopCopies(ctx)
	return errors.Join(unmountErr, stopErr)
}

func (s *Supervisor) unmountAll(ctx context.Context) error {
	s.mu.Lock()
	s.unmounting = true
	mounts := slices.Collect(maps.Values(s.mounts))
	s.mu.Unlock()

	// A mount may be blocked on its volume, where ctx cannot interrupt it.
	unmounted := make(chan struct{})
	go func() {
		defer close(unmounted)

		var all sync.WaitGroup
		for _, m := range mounts {
			all.Go(func() { m.sync(ctx) })
		}
		all.Wait()
	}()

	select {
	case <-unmounted:
		return nil
	case <-ctx.Done():
		return errors.New("some mirrored volumes could not be unmounted in time")
	}
}

func (s *Supervisor) stopCopies(ctx context.Context) error {
	s.mu.Lock()
	s.stopped = true
	s.mu.Unlock()
	s.wake.Notify()

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()

	noneRunning := func() bool { return s.copies != nil && len(s.copies) == 0 }
	return s.await(ctx, noneRunning)
}

// Resume starts the copies again after a Shutdown.
func (s *Supervisor) Resume() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.shutDown = false
	s.unmounting = false
	s.stopped = false
	s.wake.Notify()
}

func (s *Supervisor) isUnmounting() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unmounting
}

// Kill kills the mirror and write-back processes and removes the mounts, on a node that has left its
// cluster. The copies stay on disk. The Supervisor must not be running.
func (s *Supervisor) Kill() error {
	var errs []error
	if conn, err := s.dial("unix", process.ControlSocket); err == nil {
		killErr := kill(conn)
		closeErr := conn.Close()
		errs = append(errs, killErr, closeErr)
	}

	paths, globErr := filepath.Glob(filepath.Join(s.cfg.RunDir, "*@*"))
	for _, path := range paths {
		if err := blockdev.Unmount(path); err != nil {
			errs = append(errs, err)
		}
	}
	errs = append(errs, globErr, s.removeReadDevices(), process.KillWriteBack(s.cfg.RunDir))

	cgroupfs.Remove(s.cgroup(cgroupName))
	cgroupfs.Remove(s.cgroup(writeBackCgroup))
	return errors.Join(errs...)
}
