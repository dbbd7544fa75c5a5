package backup

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// recordTimeout is short, because a backup also works while the cluster has no leader.
const recordTimeout = 5 * time.Second

// recordBackup makes a stored backup the last backup of the claims whose data it has. The backup is
// valid even if that fails.
func recordBackup(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, location *backupLocation, record *clusterbackup.Record, contents *clusterbackup.Contents) {
	req := &skeinv1.RecordClusterBackupRequest{
		BackupId: record.ID, AgeMs: max(0, s.Now().Sub(record.Time).Milliseconds()), Groups: contents.Groups(),
		Destination: location.recordedName(), PassphraseFile: passphrasePath(c), DamagedClaims: contents.DamagedClaimNames(),
	}
	if len(req.GetGroups()) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(c.Context, recordTimeout)
	defer cancel()
	if _, err := cluster.RecordClusterBackup(ctx, req); err != nil {
		s.Warn([]string{`the backup is stored, but "skein volume ls" will not show it: ` + err.Error()})
	}
}

// recordedName returns a name of the location that is valid in any working directory.
func (location *backupLocation) recordedName() string {
	if strings.Contains(location.name, "://") {
		return location.name
	}
	return absolutePath(location.name)
}

// passphrasePath returns the path with which a later command can read the passphrase again, or "".
func passphrasePath(c *cli.Context) string {
	name := absolutePath(c.String("passphrase-file"))
	info, err := os.Stat(name)
	isDescriptor := strings.HasPrefix(name, "/dev/") || strings.HasPrefix(name, "/proc/")
	if err != nil || !info.Mode().IsRegular() || isDescriptor {
		return ""
	}
	return name
}

// absolutePath returns "" if the path is unknown, or cannot be sent.
func absolutePath(name string) string {
	abs, err := filepath.Abs(name)
	if err != nil || !utf8.ValidString(abs) {
		return ""
	}
	return abs
}
