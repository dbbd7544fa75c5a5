package clusterbackups_test

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/backup/backupsource"
)

func TestBusyPathIsReportedWithTheNodesReason(t *testing.T) {
	w, node := startProjects(t)
	w.addProject("shop", "n1", "/srv/db")
	node.pauses = map[string]time.Duration{"/srv/db": 4 * time.Second}

	_, contents := partialBackup{world: w}.mustCreate()
	want := backupsource.ErrBusy.Error()
	if len(contents.MissingPaths) != 1 || contents.MissingPaths[0].Reason != want {
		t.Errorf("missing paths = %+v, want /srv/db with the reason %q", contents.MissingPaths, want)
	}
}
