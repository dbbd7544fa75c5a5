package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

const (
	// fenceTimeout is how long Fence retries. The lease and the end of a Pod's earlier processes are
	// usually only milliseconds away.
	fenceTimeout = 2 * time.Second
	fenceRetry   = 20 * time.Millisecond
	// formatTimeout is how long the leader may take to record that a volume is formatted.
	formatTimeout = time.Minute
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

	mount := s.mounts[id]
	status := s.copies[id]
	serving := mount != nil && status.Epoch != 0 && !s.unmounting
	if serving && (mount.epoch == status.Epoch || !status.Record.Formatted) {
		return mount, status, nil
	}
	return nil, status, fmt.Errorf("%w: %s", volume.ErrNotReady, s.notReadyReason(id))
}

// notReadyReason explains why lookUp fails for a volume. The caller holds s.mu.
func (s *Supervisor) notReadyReason(id string) string {
	if mount := s.mounts[id]; mount != nil && mount.problem != "" {
		return mount.problem
	}

	status := s.copies[id]
	if problem := cmp.Or(s.problems[id], status.Problem); problem != "" {
		return problem
	}

	entry, assigned := s.assigned[id]
	switch {
	case s.shutDown:
		return "the node is shutting down"
	case s.unmounting:
		return "the node's mirror process is being replaced"
	case !assigned:
		return "the leader has not assigned it to this node yet"
	case entry.Record.PrimaryNode() != s.cfg.Name:
		return "its primary is on node " + entry.Record.PrimaryNode()
	case status.Blank && status.Record.Formatted:
		return "this node has lost its copy"
	case status.Restored:
		return `this node's disk was restored to an earlier state; see "skein status"`
	case status.Epoch == 0:
		return "it is waiting for the leader, for its mirrors, or for the previous Pod's lease to expire"
	default:
		return "it is being mounted"
	}
}

// Fence subjects a Pod to the leases of its volumes. It must be called before each container starts.
func (s *Supervisor) Fence(ctx context.Context, pod string, ids []string) error {
	groups, err := s.cfg.LeaseGroups(pod)
	if err != nil {
		return err
	}

	s.growBeforeStart(ctx, ids)

	deadline := time.Now().Add(fenceTimeout)
	for {
		// The process may be in a later epoch already, whose lease must not cover a dead mount.
		epochs, err := s.mountEpochs(ids)
		if err != nil {
			return err
		}

		fence := &process.Fence{Pod: pod, Groups: groups, Epochs: epochs}
		err = s.call(ctx, process.Request{Fence: fence})
		if err == nil || time.Now().After(deadline) {
			return err
		}

		if !sleep(ctx, fenceRetry) {
			return err
		}
	}
}

// mountEpochs returns the epoch of each volume's mount. It fails if a volume is not ready.
func (s *Supervisor) mountEpochs(ids []string) (map[string]uint64, error) {
	epochs := map[string]uint64{}
	for _, id := range ids {
		_, status, err := s.lookUp(id)
		if err != nil {
			return nil, err
		}
		epochs[id] = status.Epoch
	}
	return epochs, nil
}

// Attach implements volume.Backend.
func (s *Supervisor) Attach(_ context.Context, vol volume.Persistent) (string, error) {
	mount, status, err := s.lookUp(vol.ID)
	if err != nil {
		return "", err
	}
	if !status.Record.Formatted {
		return "", fs.ErrNotExist
	}
	return string(mount.dir(status.Epoch)), nil
}

// Create implements volume.Backend. The volume counts as created once the leader has recorded that.
// Until then, it is formatted again on each attempt.
func (s *Supervisor) Create(ctx context.Context, vol volume.Persistent, fill func(dir string) error) error {
	mount, _, err := s.lookUp(vol.ID)
	if err != nil {
		return err
	}
	mount.busy.Lock()
	defer mount.busy.Unlock()

	// Another caller may have created the volume during the wait for the lock.
	_, status, err := s.lookUp(vol.ID)
	if err != nil {
		return err
	}
	if status.Record.Formatted {
		return nil
	}
	epoch := status.Epoch

	// An earlier attempt may have been proposed, and can still be committed. A new epoch rules that
	// out before anything is overwritten.
	if mount.dir(epoch).Exists() {
		endErr := mount.operate(ctx, epoch, process.OpEnd)
		return errors.Join(errors.New("an earlier attempt to create the volume was interrupted"), endErr)
	}

	if err := mount.format(ctx, epoch, fill); err != nil {
		return err
	}
	if err := mount.operate(ctx, epoch, process.OpFormatted); err != nil {
		return err
	}
	if !s.awaitFormatted(ctx, vol.ID, epoch) {
		return errors.New("the leader has not recorded the new volume")
	}

	mount.syncLimit(ctx, status)
	mount.setMounted(epoch, nil)
	return nil
}

// awaitFormatted waits for the leader to record that a volume is formatted. It reports whether that
// happened in time, and the epoch has not ended.
func (s *Supervisor) awaitFormatted(ctx context.Context, id string, epoch uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, formatTimeout)
	defer cancel()

	decided := func() bool {
		status := s.copies[id]
		return status.Record.Formatted || status.Epoch != epoch
	}
	if err := s.await(ctx, decided); err != nil {
		return false
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	status := s.copies[id]
	return status.Record.Formatted && status.Epoch == epoch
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
		if entry.Record.PrimaryNode() != s.cfg.Name {
			continue
		}

		_, running := s.copies[id]
		if entry.Remove && !running && !s.onDisk[id] {
			continue // the removal is complete
		}

		_, claimDeleted := s.deleted[id]
		deleted[id] = claimDeleted
	}
	return deleted, nil
}

// Usage implements volume.Backend.
func (s *Supervisor) Usage(id string, deleted bool) (volume.Usage, error) {
	usage := volume.Usage{ID: id, Deleted: deleted}
	mount, status, err := s.lookUp(id)
	if deleted && status.Record.Thin {
		// This is what its removal would free. The volume is not mounted while the disk is full.
		usage.Bytes, err = mirror.Dir(s.copyDir(id)).Allocated()
		return usage, err
	}
	if err != nil {
		return usage, err
	}
	if !status.Record.Formatted {
		return usage, nil
	}

	usage.Bytes, usage.Limit, usage.Files, err = mount.dir(status.Epoch).Usage()
	usage.Files = max(0, usage.Files-volume.LayoutFiles)
	return usage, err
}
