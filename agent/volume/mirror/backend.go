package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/mirrorstate"
	"github.com/skein-dev/skein/runtime/cgroupfs"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// Ready returns why a Pod cannot use a volume yet, or nil. It does not block.
func (s *Supervisor) Ready(id string) error {
	_, _, err := s.lookUp(id)
	return err
}

// lookUp returns a volume that is either mounted or ready to be formatted.
func (s *Supervisor) lookUp(id string) (*mount, mirrorstate.Status, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	entry, assigned := s.assigned[id]
	m := s.mounts[id]
	status := s.copies[id]
	if m != nil && status.Epoch != 0 && (m.epoch == status.Epoch || !status.Record.Formatted) && !s.unmounting {
		return m, status, nil
	}
	problem := cmp.Or(s.problems[id], status.Problem)
	switch {
	case m != nil && m.problem != "":
		problem = m.problem
	case problem != "":
	case s.unmounting:
		problem = "the node is shutting down"
	case !assigned:
		problem = "the leader has not assigned it to this node yet"
	case entry.Record.PrimaryNode() != s.cfg.Name:
		problem = "its primary is on node " + entry.Record.PrimaryNode()
	case status.Blank && status.Record.Formatted:
		problem = "this node has lost its copy"
	case status.Epoch == 0:
		problem = "it is waiting for the leader, for its mirrors, or for the previous Pod's lease to expire"
	default:
		problem = "it is being mounted"
	}
	return nil, status, fmt.Errorf("the mirrored volume is not ready: %s", problem)
}

// Fence subjects a Pod to the leases of its volumes. It must be called before each container starts.
func (s *Supervisor) Fence(ctx context.Context, pod string, ids []string) error {
	groups, err := s.cfg.LeaseGroups(pod)
	if err != nil {
		return err
	}
	// The lease and the end of earlier processes are usually only milliseconds away.
	for deadline := time.Now().Add(2 * time.Second); ; {
		// The process may be in a later epoch already, whose lease must not cover a dead mount.
		fence := &process.Fence{Pod: pod, Groups: groups, Epochs: map[string]uint64{}}
		for _, id := range ids {
			_, status, err := s.lookUp(id)
			if err != nil {
				return err
			}
			fence.Epochs[id] = status.Epoch
		}
		err := s.call(ctx, process.Request{Fence: fence})
		if err == nil || time.Now().After(deadline) || !sleep(ctx, 20*time.Millisecond) {
			return err
		}
	}
}

// Attach implements volume.Backend.
func (s *Supervisor) Attach(_ context.Context, v volume.Persistent) (string, error) {
	m, status, err := s.lookUp(v.ID)
	if err != nil {
		return "", err
	}
	if !status.Record.Formatted {
		return "", fs.ErrNotExist
	}
	return string(m.at(status.Epoch)), nil
}

// formatTimeout is how long the leader may take to record that a volume is formatted.
const formatTimeout = time.Minute

// Create implements volume.Backend. The volume counts as created once the leader has recorded that.
// Until then, it is formatted again on each attempt.
func (s *Supervisor) Create(ctx context.Context, v volume.Persistent, fill func(dir string) error) error {
	m, _, err := s.lookUp(v.ID)
	if err != nil {
		return err
	}
	m.busy.Lock()
	defer m.busy.Unlock()
	_, status, err := s.lookUp(v.ID)
	if err != nil || status.Record.Formatted {
		return err
	}
	// An earlier attempt may have been proposed, and can still be committed. A new epoch rules that
	// out before anything is overwritten.
	if m.at(status.Epoch).Exists() {
		return errors.Join(errors.New("an earlier attempt to create the volume was interrupted"), m.operate(ctx, status.Epoch, process.OpEnd))
	}
	if err := m.format(ctx, status.Epoch, fill); err != nil {
		return err
	}
	if err := m.operate(ctx, status.Epoch, process.OpFormatted); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, formatTimeout)
	defer cancel()
	err = s.await(ctx, func() bool { return s.copies[v.ID].Record.Formatted || s.copies[v.ID].Epoch != status.Epoch })
	if _, now, _ := m.state(); err != nil || !now.Record.Formatted || now.Epoch != status.Epoch {
		return errors.New("the leader has not recorded the new volume")
	}
	m.set(status.Epoch, time.Time{}, nil)
	return nil
}

func (m *mount) format(ctx context.Context, epoch uint64, fill func(dir string) error) error {
	loop, err := m.attach(ctx, epoch)
	if err != nil {
		return err
	}
	defer loop.Close()
	if err := loop.Format(ctx); err != nil {
		return err
	}
	dir := m.at(epoch)
	if err := loop.Mount(ctx, string(dir)); err != nil {
		return err
	}
	if err = fill(string(dir)); err == nil {
		err = dir.Sync()
	}
	if err != nil {
		return errors.Join(err, blockdev.Unmount(string(dir)))
	}
	return nil
}

// await waits until done, which is called with s.mu held, returns true.
func (s *Supervisor) await(ctx context.Context, done func() bool) error {
	for {
		s.mu.Lock()
		ok := done()
		changed := s.changed
		s.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// List implements volume.Backend. It lists the volumes whose primary is this node, and those that
// are being removed.
func (s *Supervisor) List() (deleted map[string]bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	deleted = map[string]bool{}
	for id, entry := range s.assigned {
		if entry.Conversion.To == storage.ToMirrored {
			continue // the directory still has the data
		}
		if _, runs := s.copies[id]; entry.Record.PrimaryNode() == s.cfg.Name && (!entry.Remove || runs || s.onDisk[id]) {
			_, deleted[id] = s.deleted[id]
		}
	}
	return deleted, nil
}

// Usage implements volume.Backend.
func (s *Supervisor) Usage(id string, deleted bool) (volume.Usage, error) {
	u := volume.Usage{ID: id, Deleted: deleted}
	m, status, err := s.lookUp(id)
	if err == nil && status.Record.Formatted {
		u.Bytes, u.Limit, u.Files, err = m.at(status.Epoch).Usage()
	}
	return u, err
}

// Shutdown unmounts all volumes and stops the mirror process, after the node's Pods have stopped.
// When ctx is done, it stops the process regardless, which is like a power failure. Resume undoes it.
func (s *Supervisor) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.unmounting = true
	mounts := slices.Collect(maps.Values(s.mounts))
	s.mu.Unlock()
	unmounted := make(chan struct{})
	go func() {
		defer close(unmounted)
		var all sync.WaitGroup
		for _, m := range mounts {
			all.Go(func() { m.sync(ctx) })
		}
		all.Wait()
	}()
	var err error
	select {
	case <-unmounted:
	case <-ctx.Done():
		err = errors.New("some mirrored volumes could not be unmounted in time")
	}
	s.mu.Lock()
	s.stopped = true
	s.mu.Unlock()
	s.wake.Notify()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	return errors.Join(err, s.await(ctx, func() bool { return s.copies != nil && len(s.copies) == 0 }))
}

const stopTimeout = 3 * time.Second

// Resume starts the copies again after a Shutdown.
func (s *Supervisor) Resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unmounting = false
	s.stopped = false
	s.wake.Notify()
}

// Kill kills the mirror process and removes its mounts, on a node that has left its cluster. The
// copies stay on disk. The Supervisor must not be running.
func (s *Supervisor) Kill() error {
	var errs []error
	if conn, err := s.dial("unix", process.ControlSocket); err == nil {
		errs = append(errs, kill(conn), conn.Close())
	}
	paths, err := filepath.Glob(filepath.Join(s.cfg.RunDir, "*@*"))
	for _, path := range paths {
		errs = append(errs, blockdev.Unmount(path))
	}
	cgroupfs.Remove(s.cgroup())
	return errors.Join(append(errs, err)...)
}
