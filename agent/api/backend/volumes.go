package backend

import (
	"context"
	"io"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// VolumeCopies is this agent's part in volume replication.
type VolumeCopies interface {
	VolumeMoves
	// Receive receives a replica over conn from the node that owns the volume.
	Receive(ctx context.Context, from, volume string, generation int64, images map[string]string, conn io.ReadWriteCloser) error
	// RecordReports stores a node's report on the replicas of its volumes. This agent must be the
	// leader.
	RecordReports(ctx context.Context, node string, copies []*skeinv1.CopyReport) error
	// RemoveQuarantined deletes data that this node has kept from the time when it owned the
	// volume.
	RemoveQuarantined(ctx context.Context, volume, name string) error
	// CopyNow updates the replicas of a volume owned by node immediately, and reports the progress
	// of each.
	CopyNow(ctx context.Context, node, volume string, progress func(*skeinv1.CopyVolumeResponse) error) error
	// CopyProgress returns the bytes that the latest transfer of a local volume to a node has read in its
	// first pass, and their estimated total. It returns zeros during later passes.
	CopyProgress(volume, node string) (read, total int64)
}
