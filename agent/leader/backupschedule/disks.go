package backupschedule

import (
	"context"
	"fmt"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/cluster"
)

// A DiskInspector identifies the disk that is at the destination of a schedule. It sets the fields ID and
// HasData.
type DiskInspector interface {
	InspectDisk(ctx context.Context, b *cluster.BackupSchedule) (cluster.BackupDisk, error)
}

// useDisk makes the status of a schedule describe the disk that is now at its destination, both in the
// store and in b.
func (s *Scheduler) useDisk(ctx context.Context, b *cluster.BackupSchedule) error {
	if !b.Spec.HasDisks() {
		return nil
	}
	disk, err := s.runner.InspectDisk(ctx, b)
	if err != nil {
		return err
	}
	if disk.ID == b.Status.Disk.ID && disk.HasData == b.Status.Disk.HasData {
		return nil
	}

	err = s.setStatus(ctx, b, func(status *cluster.BackupScheduleStatus) {
		status.UseDisk(disk.ID, disk.HasData, controller.Stamp(s.Now()))
		b.Status = *status
	})
	if err != nil {
		return fmt.Errorf("record the disk of the destination: %w", err)
	}
	return nil
}
