package clusterbackups

import (
	"context"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/internal/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// RecordClusterBackup implements ClusterBackupService.
func (h *handler) RecordClusterBackup(ctx context.Context, req *skeinv1.RecordClusterBackupRequest) (*skeinv1.RecordClusterBackupResponse, error) {
	if !clusterbackup.IsID(req.GetBackupId()) || req.GetAgeMs() < 0 || req.GetAgeMs()/1000 > maxKeepSeconds {
		return nil, backend.BadRequest("the request must have the ID and the age of a backup")
	}
	started := h.Cfg.Now().Add(-time.Duration(req.GetAgeMs()) * time.Millisecond)
	if err := h.recordBackup(ctx, req.GetBackupId(), started, req.GetGroups()); err != nil {
		return nil, err
	}
	return &skeinv1.RecordClusterBackupResponse{}, nil
}

// recordBackup makes a stored backup the last cluster backup of its volumes. It skips the claims that
// got another volume after the backup started.
func (s *Server) recordBackup(ctx context.Context, id string, started time.Time, groups []*skeinv1.RestoreGroup) error {
	var members []*object.BackupMember
	for _, g := range groups {
		for _, name := range slices.Compact(slices.Sorted(slices.Values(g.GetClaims()))) {
			m, err := object.BackupMemberOf(s.Cfg.Consensus.Store(), g.GetNamespace(), name)
			if err != nil {
				return err
			}
			if m != nil && !m.Volume.CreationTimestamp.After(started) {
				members = append(members, m)
			}
		}
	}
	return s.setLastBackup(ctx, id, started, members)
}

// recordOrigin makes the backup the last one of the claims that got its data. The claims of a copy
// are not in any backup.
func (r *restore) recordOrigin(ctx context.Context) error {
	id := r.req.GetBackupId()
	started, err := clusterbackup.TimeOf(id)
	if err != nil || r.isCopy() {
		return nil //nolint:nilerr // a restore does not need the time
	}
	var members []*object.BackupMember
	for _, g := range r.groups {
		for _, name := range g.GetClaims() {
			m, err := object.BackupMemberOf(r.Cfg.Consensus.Store(), g.GetNamespace(), name)
			if err != nil {
				return err
			}
			if m != nil && (r.req.GetReplace() || m.Claim.Annotations[backup.AnnotationRestoredFrom] == id) {
				members = append(members, m)
			}
		}
	}
	return r.setLastBackup(ctx, id, started, members)
}

func (s *Server) setLastBackup(ctx context.Context, id string, started time.Time, members []*object.BackupMember) error {
	at := started.UTC().Truncate(time.Second)
	for batch := range slices.Chunk(members, batchObjects) {
		_, err := s.Store.RecordBackup(ctx, batch, func(_ int, status *backup.Status) []backup.Event {
			if !status.ClusterAt.After(at) || status.ClusterAt.After(s.Cfg.Now()) { // a slower backup may finish later
				status.ClusterID = id
				status.ClusterAt = at
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
