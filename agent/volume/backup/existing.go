package backup

import (
	"context"
	"errors"
	"strings"

	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A SnapshotReader reads the existing snapshots of this node's mirrored volumes.
type SnapshotReader interface {
	ReadSnapshots(ctx context.Context, refs []mirror.SnapshotRef, use func([]mirror.View) error) error
}

// ErrNoMirrors is returned for the snapshot of a volume on a node without mirrored volumes.
var ErrNoMirrors = errors.New("the node does not support mirrored volumes")

func selectsSnapshot(src *skeinv1.BackupSource) bool {
	return strings.HasPrefix(src.GetAside(), backupsource.SnapshotPrefix)
}

// readExisting calls use with the snapshots that sources select. It never returns mirror.ErrNoSnapshot,
// after which its caller would read the current data.
func (b *Backups) readExisting(ctx context.Context, sources []*skeinv1.BackupSource, use func([]Snapshot) error) error {
	if b.cfg.Snapshots == nil {
		return ErrNoMirrors
	}

	var refs []mirror.SnapshotRef
	for _, src := range sources {
		refs = append(refs, mirror.SnapshotRef{Volume: src.GetVolume(), ID: strings.TrimPrefix(src.GetAside(), backupsource.SnapshotPrefix)})
	}
	return b.cfg.Snapshots.ReadSnapshots(ctx, refs, func(views []mirror.View) error {
		var snapshots []Snapshot
		for _, view := range views {
			snapshots = append(snapshots, Snapshot{Dir: view.Dir, At: view.At, Bytes: view.Bytes, device: view.Device, pace: view.Pace, damage: view.Damage})
		}
		return use(snapshots)
	})
}
