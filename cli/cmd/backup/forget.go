package backup

import (
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// forgetBackup reports the deletion of location's backup to the cluster, if there is one. The newest of the
// remaining backups, which are sorted newest first, take its place.
func forgetBackup(s *cmdutil.Session, c *cli.Context, location *backupLocation, remaining []*clusterbackup.Listed) {
	cluster, err := s.Connect(c)
	if err != nil {
		return
	}

	ctx, cancel := context.WithTimeout(c.Context, recordTimeout)
	defer cancel()
	forgotten, err := cluster.ForgetClusterBackup(ctx, &skeinv1.ForgetClusterBackupRequest{BackupId: location.id})
	if err != nil {
		if !client.IsUnimplemented(err) { // 0.7.0 lacks the call
			s.Warn([]string{`the backup is deleted, but "skein volume ls" may show it until the next one: ` + err.Error()})
		}
		return
	}

	claims := forgotten.GetClaims()
	for _, b := range remaining {
		if b.Err != nil || b.Record.Cluster != forgotten.GetClusterId() {
			continue
		}

		req := &skeinv1.RecordClusterBackupRequest{
			BackupId: b.ID, AgeMs: max(0, s.Now().Sub(b.Record.Time).Milliseconds()),
			Destination: location.recordedName(), PassphraseFile: forgotten.GetPassphraseFile(),
		}
		claims = addSavedClaims(req, b.Record, claims)
		if len(req.GetGroups()) == 0 {
			continue
		}
		if _, err := cluster.RecordClusterBackup(ctx, req); err != nil {
			s.Warn([]string{`"skein volume ls" will not show the remaining backup ` + b.ID + ": " + err.Error()})
			return
		}
	}
}

// addSavedClaims adds the claims whose data a backup has to req, and returns the others.
func addSavedClaims(req *skeinv1.RecordClusterBackupRequest, record *clusterbackup.Record, claims []string) (others []string) {
	for _, claim := range claims {
		if !slices.Contains(record.Claims, record.HashClaim(claim)) {
			others = append(others, claim)
			continue
		}

		namespace, name, _ := strings.Cut(claim, "/")
		req.Groups = append(req.Groups, &skeinv1.RestoreGroup{Namespace: namespace, Claims: []string{name}})
		if record.HasDamagedData(claim) {
			req.DamagedClaims = append(req.DamagedClaims, claim)
		}
	}
	return others
}
