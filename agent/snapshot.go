package agent

import (
	"context"
	"io"

	"github.com/skein-dev/skein/agent/cluster/snapshot"
)

// writeSnapshots periodically writes snapshots of this node's store. Every voter with a snapshot
// directory writes snapshots independently, so that losing one node does not lose them all.
func (a *Agent) writeSnapshots(ctx context.Context) error {
	if a.cfg.SnapshotDir == "" {
		return nil
	}
	return snapshot.New(snapshot.Config{
		Dir: a.cfg.SnapshotDir, Interval: a.cfg.SnapshotEvery, Keep: a.cfg.SnapshotKeep, Logger: a.log,
		Index: func() (uint64, bool) {
			_, isVoter := a.cluster.Member()
			return a.raft.Store().Index(), isVoter && a.raft.CaughtUp()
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
