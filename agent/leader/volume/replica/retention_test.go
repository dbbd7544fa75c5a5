package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// recordReleases makes releases that change only a ConfigMap, which is quick. Unless they are to succeed, it
// cancels them.
func (s *shop) recordReleases(count int, succeed bool) {
	s.T.Helper()
	for range count {
		a := s.newApplier("ana")
		a.keeps = true
		a.submit(`{apiVersion: v1, kind: ConfigMap, metadata: {name: notes, labels: {app.kubernetes.io/part-of: default}}, data: {id: ` + a.id + `}}`)
		if !succeed {
			if _, err := s.Leader().CancelRelease(s.Ctx, a.user, "default", a.id); err != nil {
				s.T.Fatal(err)
			}
		}

		if warnings := a.finish(time.Second); len(warnings) > 0 {
			s.T.Fatalf("the release has the warnings %q", warnings)
		}
	}
	s.run(time.Second)
}

// ageSnapshots makes the snapshots of the claim data older.
func (s *shop) ageSnapshots(by time.Duration) {
	aged := s.VolumeStateOf("data")
	for i := range aged.Mirror.Snapshots {
		snapshot := &aged.Mirror.Snapshots[i]
		snapshot.At = snapshot.At.Add(-by)
		if !snapshot.KeptByUser() {
			snapshot.Expires = snapshot.Expires.Add(-by)
		}
	}
	s.Put(aged)
	s.run(time.Second)
}

func TestFailedReleasesLeaveWayBack(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1, 2)
		s.recordReleases(12, false)

		for number, want := range map[int]bool{2: true, 3: true, 13: false, 14: true} {
			snapshot := s.snapshotNamed(fmt.Sprint("before-release-", number))
			if got := s.VolumeStateOf("data").Mirror.IsWayBack(snapshot.ID); got != want {
				t.Errorf("IsWayBack(%s) = %t, want %t", snapshot.Name, got, want)
			}
		}

		s.ageSnapshots(3 * 24 * time.Hour)
		s.wantUndoRefused(withData(), "more than a day older")
		s.undo(&skeinv1.UndoReleaseRequest{To: 1, Data: true})
		s.wantRunning("db:v1", "web:v1")
	})
}

func TestUndoOfUndoOutlastsTenReleases(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1, 2)
		s.undo(withData())
		s.recordReleases(11, true)

		s.undo(&skeinv1.UndoReleaseRequest{To: 2, Data: true})
		s.wantRunning("db:v1", "web:v2")
	})
}

func TestKeptSnapshotKeepsItsRelease(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1, 2, 3)
		_, err := s.Leader().KeepSnapshot(s.Ctx, leadertest.ClaimKey("data"), "missing")
		wantRefusal(t, err, "has no snapshot named")
		if _, err := s.Leader().KeepSnapshot(s.Ctx, leadertest.ClaimKey("data"), "before-release-3"); err != nil {
			t.Fatal(err)
		}

		s.recordReleases(11, true)
		s.ageSnapshots(storage.KeepReleaseSnapshots)
		s.run(2 * time.Minute)
		if s.project().Numbered(1) != nil {
			t.Error("release 1 has outlived its snapshot")
		}

		s.undo(&skeinv1.UndoReleaseRequest{To: 2, Data: true})
		s.wantRunning("db:v1", "web:v2")
	})
}

func TestReleasesLeaveSlotForRevert(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1)
		for i := range mirrorstate.MaxSnapshots - 4 {
			addSnapshot(s.copyOn(s.VolumeNode("data"), "data"), fmt.Sprint("found-", i))
		}
		s.recordReleases(4, true)
		s.release(2)

		s.undo(withData())
		s.wantRunning("db:v1", "web:v1")
	})
}
