package volumes_test

import (
	"testing"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestRestoreNamesSnapshotsOfReplacedVolume(t *testing.T) {
	w := newRestoreWorld(t)
	start := &skeinv1.RestoreVolumeStart{Claim: "data", Replace: true}
	first, err := w.restoreFile(start, tables)
	if err != nil || hasNotice(first.GetFilled().GetNotices(), "snapshots") {
		t.Fatalf("the first restore returned %v, %v; want no notice about snapshots", first, err)
	}

	recorded, err := object.VolumeStateOf(w.Consensus.Store(), w.volume(first.GetVolume()))
	if err != nil {
		t.Fatal(err)
	}
	recorded.Mirror = &storage.MirrorState{Snapshots: []storage.Snapshot{
		{ID: "1", Name: "nightly", Phase: storage.SnapshotReady},
		{ID: "2", Name: "removed", Phase: storage.SnapshotDeleted},
		{ID: "3", Name: "weekly", Phase: storage.SnapshotReady},
	}}
	w.Put(recorded)

	second, err := w.restoreFile(start, "other tables")
	want := "the snapshots of claim data (nightly, weekly) stay with the replaced volume " + first.GetVolume()
	if err != nil || !hasNotice(second.GetFilled().GetNotices(), want) {
		t.Errorf("the second restore returned %v, %v; want the notice %q", second, err, want)
	}
}
