package agent

import (
	"context"
	"io"

	"github.com/skein-dev/skein/agent/snapshot"
)

// keepSnapshots writes snapshots on a schedule, from this node's own copy: each
// voter that is told to does, so that none is lost with a machine.
func (a *Agent) keepSnapshots(ctx context.Context) error {
	if a.cfg.SnapshotDir == "" {
		return nil
	}
	return snapshot.New(snapshot.Config{
		Dir: a.cfg.SnapshotDir, Every: a.cfg.SnapshotEvery, Keep: a.cfg.SnapshotKeep, Logger: a.log,
		Index: func() (uint64, bool) {
			_, votes := a.cluster.Member()
			return a.raft.Store().Index(), votes && a.raft.CaughtUp()
		},
		Write: func(ctx context.Context, w io.Writer) error {
			passphrase, err := snapshot.Passphrase(a.cfg.SnapshotPassphraseFile)
			if err == nil {
				_, err = a.api.WriteSnapshot(ctx, w, passphrase)
			}
			return err
		},
	}).Run(ctx)
}
