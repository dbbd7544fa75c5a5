//go:build lab

package labtest

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/backup/s3bucket/s3test"
)

// The workstation verifies a backup without the cluster, and the leader finds that in the bucket.
func TestScheduleWithTiersReportsVerification(t *testing.T) {
	const destination = "s3://backups/skein"
	server := s3test.Start(t)
	server.CreateBucket(t, "backups")
	key := newBackupKey(t)
	l := startLab(t, 3)
	leader := l.awaitCluster()

	useBucket(t, l.serveToNodes(newPackGate(t, server.URL)))
	l.skein("backup", "create", destination, "--incremental", "--recipient", key.recipient,
		"--schedule", "* * * * *", "--keep", "1s", "--keep-monthly", "365d", "--keep-min", "1")
	useBucket(t, server.URL)
	l.awaitScheduledBackup(destination, time.Time{})
	backups := l.backups(destination) // the next minute may have begun
	first := backups[len(backups)-1]
	contains(l, "the status", l.try("status").out, "no backup has been fully verified")
	l.skein("backup", "verify", destination, "--from", first.ID, "--identity-file", key.file)

	l.lab("kill", leader) // the next leader reads the verification at once
	l.lab("heal")
	l.await(7*time.Minute, "the verification", func() string {
		time.Sleep(time.Second)
		if status := l.try("status").out; !strings.Contains(status, "last fully verified") {
			return status + "."
		}
		return ""
	})

	l.awaitScheduledBackup(destination, time.Now())
	contains(l, "the schedule", l.skein("backup", "schedules", "-o", "json"), `"keepMonthlySeconds": 31536000`, `"verifiedBackup": "`+first.ID+`"`)
	contains(l, "the backups", l.skein("backup", "ls", destination), first.ID)
}
