package cli

import (
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// claimWithClusterBackups returns the backups of the claims that a backup schedule covers, or nil.
func claimWithClusterBackups(req *skeinv1.ListBackupsRequest) *skeinv1.ListBackupsResponse {
	if !req.GetClusterBackups() {
		return nil
	}
	const destination = "s3://bucket/skein"
	today := time.Now().Add(-3 * time.Hour).UnixMilli()
	yesterday := time.Now().Add(-27 * time.Hour).UnixMilli()

	switch req.GetClaim() {
	case "both":
		return &skeinv1.ListBackupsResponse{
			Backups: []*skeinv1.StoredBackup{{Id: "2026-12-20T030000Z", Size: 1024, Volume: "pvc-1", MomentUnixMs: yesterday}},
			ClusterBackups: &skeinv1.ClaimClusterBackups{Backups: []*skeinv1.ClaimClusterBackup{
				{Id: "2026-12-22T030000Z-000000", TimeUnixMs: today, Destination: destination, Missing: true},
				{Id: "2026-12-21T030000Z-000000", TimeUnixMs: today, Destination: destination, Unfrozen: true},
				{Id: "2026-12-20T030000Z-000000", TimeUnixMs: yesterday, Destination: destination, Uncertain: true},
				{Id: "2026-12-19T030000Z-000000", TimeUnixMs: yesterday, Destination: destination, Inherited: true, Problem: "key.txt.age is missing"},
			}},
		}
	case "scheduled":
		return &skeinv1.ListBackupsResponse{ClusterBackups: &skeinv1.ClaimClusterBackups{
			Backups: []*skeinv1.ClaimClusterBackup{{Id: "2026-12-21T030000Z-000000", TimeUnixMs: today, Unlisted: true}},
			Notices: []string{"the schedule cannot be listed"},
		}}
	case "pending":
		return &skeinv1.ListBackupsResponse{ClusterBackups: &skeinv1.ClaimClusterBackups{}}
	}
	return nil
}
