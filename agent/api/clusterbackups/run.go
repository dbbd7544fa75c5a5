package clusterbackups

import (
	"cmp"
	"context"
	"fmt"
	"iter"

	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

func (s *Server) writeBackup(ctx context.Context, b *cluster.BackupSchedule, dest clusterbackup.Store, keys *scheduleKeys) (*clusterbackup.Record, *clusterbackup.Contents, error) {
	inc, err := s.incremental(keys)
	if err != nil {
		return nil, nil, err
	}
	now := s.Cfg.Now()
	if !b.Spec.Incremental {
		inc.Fingerprint = clusterbackup.WeeklyFingerprint([]byte(keys.Backup.Recipient), now)
	}

	w, err := clusterbackup.Begin(ctx, dest, inc, clusterbackup.Options{Time: now, Namespace: b.Spec.Namespace, Schedule: b.Name})
	if err != nil {
		return nil, nil, err
	}
	if w.Fresh() {
		s.Log.Info("starting a fresh set of backup packs", "schedule", b.Name)
	}

	return w.Export(func(ctx context.Context, key *blocks.Key, known iter.Seq[blocks.ID], send func(*exportMessage) error) error {
		e := &export{Server: s, namespace: b.Spec.Namespace, exclude: b.Spec.Exclude, key: key, receiver: send}
		e.pauses = &pausePolicy{store: s.Cfg.Consensus.Store(), now: now, busy: b.Status.Gaps.Busy}
		for id := range known {
			e.known.Add(id, struct{}{})
		}

		err := e.run(ctx)
		return cmp.Or(e.sendErr, err) // run would attribute the store's error to the current part
	})
}

// CreateBackup writes one backup for a schedule. An incomplete backup is not an error.
func (s *Server) CreateBackup(ctx context.Context, b *cluster.BackupSchedule) (*clusterbackup.Record, *clusterbackup.Contents, error) {
	dest, keys, err := s.openSchedule(b)
	if err != nil {
		return nil, nil, err
	}
	record, contents, err := s.writeBackup(ctx, b, dest, keys)
	if err == nil {
		stored := storedBackup{
			id: record.ID, started: record.Time, damagedClaims: contents.DamagedClaimNames(),
			location: backup.Location{Destination: b.Spec.Destination, PassphraseFile: b.Spec.PassphraseFile},
		}
		if err := s.recordBackup(ctx, stored, contents.Groups()); err != nil {
			s.Log.Warn("cannot record a cluster backup on its volumes", "backup", record.ID, "err", err)
		}
		return record, contents, nil
	}
	hint := bucketHint(err)
	_, _, info := s.Explain(ctx, err)
	if hint == "" {
		hint = info.GetHint()
	}
	if hint != "" {
		err = fmt.Errorf("%w; %s", err, hint)
	}
	return nil, nil, err
}
