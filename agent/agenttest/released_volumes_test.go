package agenttest

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// mirrorRecords returns the record of each mirrored volume, by name.
func mirrorRecords(store *state.Store) map[string]mirrorstate.Record {
	records := map[string]mirrorstate.Record{}
	for _, v := range decoded[storage.VolumeState](store, object.KindVolumeState) {
		if v.Mirror != nil {
			records[v.Name] = v.Mirror.Record
		}
	}
	return records
}

// The record decides which copies have the data, so a new leader must not change it without a
// report from the nodes. Simulated nodes have no mirror process and send none.
func TestUpgradeFromReleaseKeepsMirrorRecords(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	release13.unpack(t, root)
	want := mirrorRecords(readReleased(t, filepath.Join(root, "n1")).Store)
	if len(want) != 2 {
		t.Fatalf("the fixture has %d mirrored volumes, want 2", len(want))
	}
	for name, record := range want {
		if len(record.InSync()) != 2 || !record.Formatted {
			t.Errorf("%s has the record %+v, want a file system with two copies in sync", name, record)
		}
	}

	release13.inCluster(t, func(c *Cluster) {
		time.Sleep(time.Minute)
		if ready := c.readyNodes(); len(ready) != len(c.machines) {
			c.fail("the ready nodes are %v, want all", ready)
		}
		if diff := cmp.Diff(want, mirrorRecords(c.stores.latest())); diff != "" {
			c.fail("records of the mirrored volumes (-released +now):\n%s", diff)
		}
	})
}

func TestReleasedLogHasIncrementalBackup(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	release13.unpack(t, root)
	store := readReleased(t, filepath.Join(root, "n1")).Store
	schedules := decoded[cluster.BackupSchedule](store, cluster.KindBackupSchedule)
	found := slices.ContainsFunc(schedules, func(s *cluster.BackupSchedule) bool {
		return s.Spec.Incremental && s.Status.LastBackup != ""
	})
	if !found {
		t.Errorf("none of the %d schedules is incremental and has a backup", len(schedules))
	}
}
