package clusterbackups

import (
	"context"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// RecordClusterBackup implements ClusterBackupService.
func (h *handler) RecordClusterBackup(ctx context.Context, req *skeinv1.RecordClusterBackupRequest) (*skeinv1.RecordClusterBackupResponse, error) {
	if !clusterbackup.IsID(req.GetBackupId()) || req.GetAgeMs() < 0 || req.GetAgeMs()/1000 > maxKeepSeconds {
		return nil, backend.BadRequest("the request must have the ID and the age of a backup")
	}
	started := h.Cfg.Now().Add(-time.Duration(req.GetAgeMs()) * time.Millisecond)
	stored := storedBackup{
		id: req.GetBackupId(), started: started, damagedClaims: req.GetDamagedClaims(),
		location: backup.Location{Destination: usablePath(req.GetDestination()), PassphraseFile: usablePath(req.GetPassphraseFile())},
	}
	if err := h.recordBackup(ctx, stored, req.GetGroups()); err != nil {
		return nil, err
	}
	return &skeinv1.RecordClusterBackupResponse{}, nil
}

// maxPathLength limits the paths of a backup.Location, which each volume stores.
const maxPathLength = 512

// usablePath returns a client's path if it can be stored and printed, and otherwise "".
func usablePath(path string) string {
	if len(path) > maxPathLength || strings.ContainsFunc(path, unicode.IsControl) {
		return ""
	}
	return path
}

// A storedBackup is a cluster backup that is recorded on its volumes.
type storedBackup struct {
	id            string
	started       time.Time
	location      backup.Location // may be zero
	damagedClaims []string        // NAMESPACE/NAME
}

// recordIn makes the backup the last one of a claim. The status keeps the location of an earlier backup if
// this one has damaged data of the claim.
func (b *storedBackup) recordIn(status *backup.Status, m *object.BackupMember, at time.Time) {
	damaged := slices.Contains(b.damagedClaims, m.Claim.Namespace+"/"+m.Claim.Name)
	status.ClusterID = b.id
	status.ClusterAt = at
	status.ClusterDamagedData = damaged

	switch {
	case b.location.Destination == "":
	case !damaged:
		status.ClusterLocation = b.location
		status.ClusterLocation.ID = b.id
		status.ClusterLocation.Started = at
	case status.ClusterLocation.Destination == "":
		status.ClusterLocation = b.location
	}
}

// recordBackup makes a stored backup the last cluster backup of its volumes. It skips the claims that
// got another volume after the backup started.
func (s *Server) recordBackup(ctx context.Context, b storedBackup, groups []*skeinv1.RestoreGroup) error {
	var members []*object.BackupMember
	for _, g := range groups {
		for _, name := range slices.Compact(slices.Sorted(slices.Values(g.GetClaims()))) {
			m, err := object.BackupMemberOf(s.Cfg.Consensus.Store(), g.GetNamespace(), name)
			if err != nil {
				return err
			}
			if m != nil && !m.Volume.CreationTimestamp.After(b.started) {
				members = append(members, m)
			}
		}
	}
	return s.setLastBackup(ctx, b, members)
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
	return r.setLastBackup(ctx, storedBackup{id: id, started: started}, members)
}

func (s *Server) setLastBackup(ctx context.Context, b storedBackup, members []*object.BackupMember) error {
	at := b.started.UTC().Truncate(time.Second)
	for batch := range slices.Chunk(members, batchObjects) {
		_, err := s.Store.Volumes().RecordBackup(ctx, batch, func(i int, status *backup.Status) []backup.Event {
			if !status.ClusterAt.After(at) || status.ClusterAt.After(s.Cfg.Now()) { // a slower backup may finish later
				b.recordIn(status, batch[i], at)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
