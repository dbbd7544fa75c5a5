package volume

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestUnfrozenBackupIsMarkedWhenListedAndRestored(t *testing.T) {
	t.Parallel()
	for _, unfrozen := range []bool{false, true} {
		var out strings.Builder
		s := &cmdutil.Session{}
		s.Stdout = &out
		s.Stderr = &out
		printRestored(s, "data", "default", &skeinv1.RestoreVolumeResponse{Filled: &skeinv1.FilledVolume{Unfrozen: unfrozen}})

		status := backupStatus(&skeinv1.StoredBackup{Unfrozen: unfrozen})
		if strings.Contains(out.String(), backupsource.UnfrozenWarning) != unfrozen || strings.Contains(status, "not frozen") != unfrozen {
			t.Errorf("unfrozen %v: got the output %q and the status %q", unfrozen, &out, status)
		}
	}
}
