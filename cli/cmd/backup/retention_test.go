package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

func TestRecordVerification(t *testing.T) {
	t.Parallel()
	const id = "2026-12-20T030000Z-0a1b2c"
	for name, tt := range map[string]struct {
		location, schedule string
		unwritable         bool
		recorded           bool
	}{
		"scheduled backup": {location: "s3://bucket", schedule: "nightly", recorded: true},
		"manual backup":    {location: "s3://bucket"},
		"local copy":       {location: "backups", schedule: "nightly"},
		"read-only bucket": {location: "s3://bucket", schedule: "nightly", unwritable: true},
	} {
		dir := filepath.Join(t.TempDir(), "store")
		if tt.unwritable {
			if err := os.WriteFile(dir, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		var stderr strings.Builder
		location := &backupLocation{Store: clusterbackup.Dir(dir), name: tt.location}
		record := &clusterbackup.Record{ID: id, Cluster: "c1", Schedule: tt.schedule}
		recordVerification(t.Context(), &cmdutil.Session{Stderr: &stderr, Now: time.Now}, location, record)

		v, _ := clusterbackup.LastVerification(t.Context(), location, clusterbackup.Owner{Cluster: "c1", Schedule: tt.schedule})
		if (v.Backup == id) != tt.recorded || strings.HasPrefix(stderr.String(), "note: ") != tt.unwritable {
			t.Errorf("%s: recorded %+v and printed %q", name, v, stderr.String())
		}
	}
}
