package mirror

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
)

// A SnapshotRef identifies a snapshot of a volume.
type SnapshotRef = process.SnapshotRef

// ReadSnapshots is like ReadGroup for snapshots that exist. It runs no hooks, and its Views have no
// Position.
func (s *Supervisor) ReadSnapshots(ctx context.Context, refs []SnapshotRef, use func([]View) error) error {
	pace := newBackupPacer(s.busyTime()).pace
	views := make([]View, len(refs))
	for i, ref := range refs {
		at, err := s.snapshotTime(ref)
		if err != nil {
			return err
		}
		views[i] = View{At: at, Pace: pace}
	}

	if err := s.admitRead(); err != nil {
		return err
	}
	defer s.finishRead()
	return s.mountViews(ctx, refs, views, func() error { return use(views) })
}

func (s *Supervisor) snapshotTime(ref SnapshotRef) (time.Time, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, snapshot := range s.copies[ref.Volume].Snapshots.List {
		if snapshot.ID == ref.ID {
			return snapshot.Time, nil
		}
	}
	return time.Time{}, fmt.Errorf("this node does not have snapshot %s of volume %s", ref.ID, ref.Volume)
}
