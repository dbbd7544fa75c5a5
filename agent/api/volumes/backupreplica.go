package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A backupAttempt makes a node back up a group. It reports whether it has produced output, which
// rules out another attempt.
type backupAttempt func(node string) (wrote bool, err error)

// backUpWithRoom runs attempt on the node that has the volumes, which copies them on its disk. If
// the disk is too full for that, it updates a replica and runs attempt on the replica's node. It
// sets the name of the data in sources for each attempt, and returns notices for the user.
func (s *Server) backUpWithRoom(ctx context.Context, node string, sources []*skeinv1.BackupSource, attempt backupAttempt) ([]string, error) {
	// Measurements can be out of date, so they only decide the order. Trying the replica first keeps
	// a copy that cannot succeed from filling the disk.
	replicaFirst := !s.isMirrored(sources[0]) && s.lacksRoom(ctx, node, sources)
	var replicaErr error
	if replicaFirst {
		notices, wrote, err := s.backUpReplica(ctx, node, sources, attempt)
		if err == nil || wrote || ctx.Err() != nil {
			return notices, err
		}
		replicaErr = err
	}
	if wrote, err := attempt(node); wrote || !isNoRoom(err) {
		return nil, err
	}
	if !replicaFirst {
		notices, wrote, err := s.backUpReplica(ctx, node, sources, attempt)
		if err == nil || wrote || ctx.Err() != nil {
			return notices, err
		}
		replicaErr = err
	}
	return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed,
		`use "skein backup create", which needs no copy; or free as much space on that disk as the data takes, or check the replicas with "skein volume ls"`,
		"the disk of node %s is too full for a temporary copy of the data, and no replica could be backed up instead: %s", node, s.ErrorText(ctx, replicaErr))
}

// isMirrored reports whether a source is a mirrored volume. It has no replica, and usually needs no
// copy.
func (s *Server) isMirrored(src *skeinv1.BackupSource) bool {
	namespace, claim, _ := strings.Cut(src.GetClaim(), "/")
	volume := s.VolumeOf(namespace, claim)
	return volume != nil && storage.OwnershipOf(volume).Mirrored
}

// isNoRoom reports whether err is the result of backupError for backupsource.ErrNoRoom, on any node.
func isNoRoom(err error) bool {
	var local *backend.Error
	if errors.As(err, &local) {
		return local.Code == connect.CodeResourceExhausted
	}
	var remote *connect.Error
	return errors.As(err, &remote) && remote.IsRemote() && remote.Code() == connect.CodeResourceExhausted
}

// lacksRoom reports whether a copy of the volumes would leave less than a tenth of the node's disk
// free, by the node's latest measurements.
func (s *Server) lacksRoom(ctx context.Context, node string, sources []*skeinv1.BackupSource) bool {
	var usage *skeinv1.VolumeUsageResponse // nil after an error, which the backup itself reports
	if node != s.Cfg.Name {
		usage, _ = s.Cfg.Peers.Storage(node).VolumeUsage(ctx, &skeinv1.VolumeUsageRequest{})
	} else if s.Cfg.Volumes != nil {
		usage, _ = s.Cfg.Volumes.VolumeUsage(ctx, nil)
	}
	free := usage.GetFreeBytes()
	for _, v := range usage.GetVolumes() {
		if slices.ContainsFunc(sources, func(src *skeinv1.BackupSource) bool { return src.GetVolume() == v.GetId() }) {
			free -= v.GetBytes()
		}
	}
	return free < usage.GetDiskBytes()/10
}

// backUpReplica updates the replicas of a group, and runs attempt on a node whose update succeeded.
func (s *Server) backUpReplica(ctx context.Context, node string, sources []*skeinv1.BackupSource, attempt backupAttempt) (notices []string, wrote bool, err error) {
	var updated *skeinv1.CopyVolumeResponse
	problem := ""
	err = s.Cfg.Copies.CopyNow(ctx, node, sources[0].GetVolume(), func(m *skeinv1.CopyVolumeResponse) error {
		if m.GetDone() && m.GetTimeMs() > 0 && (updated == nil || m.GetProblem() == "") {
			updated = m
		}
		problem = cmp.Or(m.GetProblem(), problem)
		return nil
	})
	if err != nil {
		return nil, false, backupError(err)
	}
	if updated == nil {
		return nil, false, backupError(errors.New(cmp.Or(problem, "no replica was updated")))
	}
	selectData := func(name string, unfrozen bool) {
		for _, src := range sources {
			src.Aside = name
			src.Unfrozen = unfrozen
		}
	}
	selectData(backupsource.Replica, updated.GetUnfrozen())
	defer selectData("", false)
	if wrote, err = attempt(updated.GetNode()); err != nil {
		return nil, wrote, err
	}
	s.Log.Info("backed up a replica because the volume's disk is too full for a copy", "claim", sources[0].GetClaim(), "node", updated.GetNode())
	if updated.GetProblem() != "" {
		notices = []string{fmt.Sprintf("the backup was read from a replica: %s", updated.GetProblem())}
	}
	return notices, wrote, nil
}
