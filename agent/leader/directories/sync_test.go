package directories_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/object/storage"
)

func TestLostSnapshotIsRecorded(t *testing.T) {
	run(t, func(w *world) {
		snapshot := w.snapshot("a", both...)
		w.fail("n1", "syncs", directories.ErrUnreachable)
		w.locked(func() { clear(w.nodes["n2"].stored) })

		w.Advance(10 * time.Minute)

		if saved := w.state().Snapshot(snapshot.ID).Saved(); len(saved) != 1 || saved[0].Node != "n1" {
			t.Errorf("the snapshot has %v, want only the directory on the node that is down", saved)
		}
		if err := w.requestRevert("r", snapshot.ID, both...); err == nil || !strings.Contains(err.Error(), "/srv/files: its snapshot was lost") {
			t.Errorf("the revert returned %v", err)
		}
	})
}

func TestRetention(t *testing.T) {
	run(t, func(w *world) {
		ids := map[string]string{"own": w.snapshot("own", "/srv/db").ID}
		for _, name := range []string{"displaced", "needed", "kept"} {
			req := directories.Request{Namespace: "default", Directories: []string{"/srv/db"}, Name: name, Reason: storage.SnapshotBeforeRelease}
			snapshot, err := w.controller().Take(w.Ctx, req)
			if err != nil {
				t.Fatal(err)
			}
			ids[name] = snapshot.ID
		}
		wantStored := func(names ...string) {
			t.Helper()
			var want []string
			for _, name := range names {
				want = append(want, ids[name])
			}
			slices.Sort(want)
			if got := w.storedOn("n1"); !slices.Equal(got, want) || len(w.state().Snapshots) != len(want) {
				t.Errorf("n1 has %q and the leader %+v, want %q", got, w.state().Snapshots, names)
			}
		}

		if err := w.controller().Keep(w.Ctx, "default", ids["kept"]); err != nil {
			t.Fatal(err)
		}
		if err := w.controller().Retain(w.Ctx, "default", map[string]storage.KeepReason{ids["needed"]: storage.KeepNewest}); err != nil {
			t.Fatal(err)
		}
		w.Advance(time.Minute)
		wantStored("own", "needed", "kept")

		w.skip(storage.KeepReleaseSnapshots + time.Hour)
		wantStored("own", "kept")
	})
}
