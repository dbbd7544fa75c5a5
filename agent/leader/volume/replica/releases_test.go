package replica_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/dev/testtier"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func withData() *skeinv1.UndoReleaseRequest { return &skeinv1.UndoReleaseRequest{Data: true} }

func secretKey(name string) state.Key {
	return state.Key{Kind: object.KindSecret, Namespace: "default", Name: name}
}

// plainDatabase returns a Deployment that belongs to no project.
func plainDatabase(image string) string {
	return strings.ReplaceAll(serviceManifest(image, "data", ""), ", app.kubernetes.io/part-of: default", "")
}

func TestApplyRecordsReleaseAfterSnapshot(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1)
		s.takeTimeline().wantNone("cut")

		second := s.newApplier("ben")
		second.commit = &skeinv1.GitCommit{Hash: "0123abcd", Subject: "drop\x1b a\ncolumn", Dirty: true}
		second.apply(shopVersion(2))

		s.takeTimeline().wantOrder("saved before-release-2", "start migrate2:works")
		s.wantReleases("1 apply succeeded", "2 apply succeeded")
		head := s.project().Head()
		if want := (release.Commit{Hash: "0123abcd", Subject: "drop  a column", Dirty: true}); head.User != "ben" || head.Commit != want {
			t.Errorf("release 2 is by %s from %+v, want ben and %+v", head.User, head.Commit, want)
		}
		if !slices.Contains(head.Images, release.Image{Service: "web", Reference: "web:v2"}) {
			t.Errorf("release 2 has the images %+v, want web:v2 among them", head.Images)
		}

		s.release(2)

		s.takeTimeline().wantNone("cut", "start", "stop")
		s.wantReleases("1 apply succeeded", "2 apply succeeded")
	})
}

func TestUndoReturnsCodeAndData(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1)
		second := shopVersion(2) + serviceManifest("worker:v2", "", "db:service_started")
		s.newApplier("ana").apply(second)
		s.takeTimeline()

		plan := s.startUndo(withData())
		if plan.GetFrom() != 2 || plan.GetTo() != 1 || !slices.Equal(plan.GetClaims(), []string{"data"}) || len(plan.GetPods()) != 3 {
			t.Errorf("the plan is %v, want one from 2 to 1 that reverts data and stops three Pods", plan)
		}
		if elapsed := s.awaitUndo(); elapsed > 10*time.Second {
			t.Errorf("the undo took %v", elapsed)
		}

		events := s.takeTimeline()
		events.wantOrder("stop db:v1", "reverted", "start db:v1", "ready db:v1", "start web:v1")
		events.wantOrder("stop web:v2", "start db:v1")
		events.wantOrder("stop worker:v2", "start db:v1")
		events.wantNone("start migrate", "start web:v2", "start worker")
		s.wantReverted(s.snapshotNamed("before-release-2").ID, "data")
		s.wantRunning("db:v1", "web:v1")
		s.wantReleases("1 apply succeeded", "2 apply succeeded", "3 undo succeeded")

		row, err := object.OpenRow(leadertest.MustGet(s.World, secretKey("env-1")), leadertest.Sealer{})
		if err != nil {
			t.Fatal(err)
		}
		if value := leadertest.Decode[corev1.Secret](s.World, row).Data["KEY"]; string(value) != "payment-key-1" {
			t.Errorf("the restored Secret has the value %q", value)
		}
		if _, exists := s.Store.Get(secretKey("env-2")); exists {
			t.Error("the Secret of release 2 still exists")
		}

		setAside := s.snapshotNamed(s.project().LastUndo.SetAside)
		s.undo(&skeinv1.UndoReleaseRequest{Data: true, To: 2})

		events = s.takeTimeline()
		events.wantOrder("stop web:v1", "start db:v1", "start web:v2")
		events.wantNone("start migrate")
		s.wantReverted(setAside.ID, "data")
		s.wantRunning("db:v1", "web:v2", "worker:v2")
	})
}

func TestApplyAfterUndoNeedsNoForce(t *testing.T) {
	t.Parallel()
	for _, version := range []int{1, 2} {
		t.Run(fmt.Sprint("version ", version), func(t *testing.T) {
			withShop(t, func(s *shop) {
				s.release(1, 2)
				s.undo(withData())

				s.release(version)

				s.wantRunning("db:v1", fmt.Sprint("web:v", version))
			})
		})
	}
}

func TestUndoWithoutDataCanBeCompleted(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1, 2)
		s.takeTimeline()

		if plan := s.undo(&skeinv1.UndoReleaseRequest{}); !plan.GetHasData() {
			t.Errorf("the plan is %v, want it to offer the data", plan)
		}
		s.takeTimeline().wantNone("reverted", "stop db", "start migrate")
		s.wantRunning("db:v1", "web:v1")

		s.undo(withData())
		s.wantReverted(s.snapshotNamed("before-release-2").ID, "data")
		s.wantRunning("db:v1", "web:v1")
	})
}

func TestFirstRecordedApplyCanBeUndone(t *testing.T) {
	withShop(t, func(s *shop) {
		s.write(shopVersion(1)) // outside a release
		s.release(2)
		s.wantReleases("1 found succeeded", "2 apply succeeded")

		s.undo(withData())

		s.wantReverted(s.snapshotNamed("before-release-2").ID, "data")
		s.wantRunning("db:v1", "web:v1")
	})
}

func TestReleaseUsesSnapshotBetweenStopAndStartOfWriter(t *testing.T) {
	withShop(t, func(s *shop) {
		s.newApplier("ana").apply(serviceManifest("db:v1", "data", ""))
		s.takeTimeline()

		s.newApplier("ana").apply(serviceManifest("db:v2", "data", ""))
		s.takeTimeline().wantOrder("stop db:v1", "cut before-revision-2", "saved before-revision-2", "start db:v2")
		id := s.snapshotNamed("before-revision-2").ID

		s.undo(withData())
		events := s.takeTimeline()
		events.wantOrder("stop db:v2", "reverted", "start db:v1")
		events.wantNone("start db:v2", "cut before-revision")
		s.wantReverted(id, "data")
	})
}

func TestDeploymentReturnsToRevisionWithData(t *testing.T) {
	withShop(t, func(s *shop) {
		s.write(plainDatabase("db:v1"))
		s.takeTimeline().wantNone("cut")

		s.write(plainDatabase("db:v2"))
		s.takeTimeline().wantOrder("stop db:v1", "cut before-revision-2", "saved before-revision-2", "start db:v2")

		for _, change := range []func(*appsv1.Deployment){
			func(d *appsv1.Deployment) {
				d.Spec.Template.Annotations = map[string]string{object.AnnotationRestarted: "now"}
			},
			leadertest.Replicas(0),
			leadertest.Replicas(1),
		} {
			s.EditDeployment("db", change)
			s.run(10 * time.Second)
		}
		s.takeTimeline().wantNone("cut")
		s.wantRunning("db:v2")

		s.undo(&skeinv1.UndoReleaseRequest{Deployment: "db", Data: true})
		events := s.takeTimeline()
		events.wantOrder("stop db:v2", "reverted", "start db:v1")
		events.wantNone("start db:v2", "cut before-revision")
		s.wantReverted(s.snapshotNamed("before-revision-2").ID, "data")

		s.Delete(leadertest.DeploymentKey("db"))
		s.run(10 * time.Second)
		if count := s.Count(release.KindHistory) + s.Count(release.KindContent); count > 0 {
			t.Errorf("%d records have outlived the Deployment", count)
		}
	})
}

func TestDeploymentWithoutMirroredVolumeHasNoHistory(t *testing.T) {
	withShop(t, func(s *shop) {
		s.PutClaim("uploads", corev1.ReadWriteOnce)
		for _, image := range []string{"web:v1", "web:v2"} {
			s.write(serviceManifest(image, "uploads", ""))
		}

		s.wantRunning("web:v2")
		if count := s.Count(release.KindHistory); count > 0 {
			t.Errorf("there are %d Histories, want none", count)
		}
	})
}

func TestAutomaticRollbackKeepsData(t *testing.T) {
	withShop(t, func(s *shop) {
		s.PushImages("db:v1", "db:crash")
		s.write(plainDatabase("db:v1"))
		s.write(plainDatabase("db:crash"))
		s.run(time.Minute)

		s.takeTimeline().wantNone("reverted", "cut before-revision-3")
		s.wantRunning("db:v1")

		d := s.Deployment("db")
		rollout, err := object.NewRollout(d, s.Store.List(object.KindRevision, "default", object.OwnerIndex(string(d.UID))))
		if err != nil {
			t.Fatal(err)
		}
		warning, err := object.RollbackWarning(s.Store, rollout)
		if err != nil || warning == nil || warning.Command != "skein rollout undo deploy/db --data --to-revision 1 -n default" {
			t.Fatalf("RollbackWarning = %+v, %v; want the command that returns the data", warning, err)
		}

		s.undo(&skeinv1.UndoReleaseRequest{Deployment: "db", Data: true})
		s.takeTimeline().wantOrder("stop db:v1", "reverted", "start db:v1")
		s.wantReverted(s.snapshotNamed("before-revision-2").ID, "data")
	})
}

// fail applies a version whose web service crashes, and returns the warning about its data.
func (s *shop) fail(version int) *object.DataWarning {
	s.T.Helper()
	a := s.newApplier("ana")
	a.submit(strings.Replace(shopVersion(version), fmt.Sprint("web:v", version), fmt.Sprint("web", version, ":crash"), 1))
	a.finish(time.Minute)

	warning := object.RunWarning(s.Store, s.project())
	if warning == nil {
		s.T.Fatalf("release %d has no warning about its data", version)
	}
	return warning
}

// The version that fails has no volume, but its migration has run against the database.
func TestFailedReleaseWarnsAboutMigration(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1)

		warning := s.fail(2)

		if !strings.Contains(warning.Text, "migrate") || !strings.Contains(warning.Advice(), `"skein rollout undo --data --to-revision 1 -n default"`) {
			t.Errorf("the warning is %+v, want one about the migration, and the command", warning)
		}
		s.takeTimeline().wantNone("reverted")
		s.wantReleases("1 apply succeeded", "2 apply rolled back")

		s.undo(withData())
		s.wantReverted(s.snapshotNamed("before-release-2").ID, "data")
		s.wantRunning("db:v1", "web:v1")
	})
}

func TestReleaseContinuesWithoutSnapshot(t *testing.T) {
	withShop(t, func(s *shop) {
		s.newApplier("ana").apply(serviceManifest("db:v1", "data", ""))
		for _, member := range s.record("data").Members {
			s.copyOn(member.Node, "data").Snapshots = mirrorstate.Snapshots{} // as a copy that is not open reports
		}
		s.run(time.Second)

		warnings := s.newApplier("ana").apply(serviceManifest("db:v2", "data", ""))

		if len(warnings) != 1 || !strings.Contains(warnings[0], "cannot take a snapshot of persistentvolumeclaim/data") {
			t.Errorf("the warnings are %q, want one about the snapshot", warnings)
		}
		s.wantRunning("db:v2")
		if s.Events("db")["SnapshotSkipped"] == 0 {
			t.Errorf("the events are %v, want SnapshotSkipped", s.Events("db"))
		}
		s.wantUndoRefused(withData(), "there is no snapshot of persistentvolumeclaim/data")
	})
}

func TestReleaseSnapshotsLeaveRoomForOthers(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1)
		for range storage.MaxSnapshots - 1 {
			s.snapshot("")
		}

		s.release(2, 3, 4, 5, 6)
		s.snapshot("last")

		var names []string
		others := 0
		for _, snapshot := range s.VolumeStateOf("data").Mirror.Snapshots {
			switch {
			case snapshot.Phase != storage.SnapshotReady:
			case snapshot.Reason == storage.SnapshotBeforeRelease:
				names = append(names, snapshot.Name)
			default:
				others++
			}
		}
		if want := []string{"before-release-2", "before-release-4", "before-release-5", "before-release-6"}; !slices.Equal(names, want) || others != storage.MaxSnapshots {
			t.Errorf("there are the snapshots %q and %d others, want %q and %d", names, others, want, storage.MaxSnapshots)
		}
	})
}

func TestUndoRefusesExpiredSnapshot(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1, 2)
		aged := s.VolumeStateOf("data")
		snapshot := &aged.Mirror.Snapshots[0]
		if left := time.Until(snapshot.Expires); left < 167*time.Hour || left > 168*time.Hour {
			t.Errorf("the snapshot expires in %v, want seven days", left)
		}
		snapshot.Expires = time.Now().Add(-time.Second)
		s.Put(aged)
		s.run(time.Minute)
		s.takeTimeline()

		s.wantUndoRefused(withData(), "has expired")
		s.run(10 * time.Second)
		s.takeTimeline().wantNone("stop", "start", "reverted")

		if plan := s.undo(&skeinv1.UndoReleaseRequest{}); plan.GetHasData() {
			t.Errorf("the plan is %v, want it not to offer the data", plan)
		}
		s.wantRunning("db:v1", "web:v1")
	})
}

func TestUndoRefusesDataOfDirectory(t *testing.T) {
	withShop(t, func(s *shop) {
		s.PutClaim("uploads", corev1.ReadWriteOnce)
		for _, version := range []int{1, 2} {
			s.newApplier("ana").apply(shopVersion(version) + serviceManifest("files:v1", "uploads", ""))
		}

		s.wantUndoRefused(withData(), "persistentvolumeclaim/uploads is a directory")
		s.wantUndoRefused(withData(), `run "skein rollout undo --to-revision 1 -n default"`)

		s.undo(&skeinv1.UndoReleaseRequest{To: 1})
		s.takeTimeline().wantNone("reverted")
		s.wantRunning("db:v1", "files:v1", "web:v1")
	})
}

func TestUndoRequestsAreChecked(t *testing.T) {
	withShop(t, func(s *shop) {
		s.wantUndoRefused(withData(), "has no releases")
		s.release(1)
		s.wantUndoRefused(withData(), "has no earlier release")
		s.release(2)
		s.wantUndoRefused(&skeinv1.UndoReleaseRequest{To: 2}, "is already running")
		s.wantUndoRefused(&skeinv1.UndoReleaseRequest{To: 7}, "has no release 7")

		denied := errors.New("may not write Secrets")
		limited := store.Writer{Name: "ben", Can: func(a authz.Attributes) error {
			if a.Resource == "secrets" {
				return denied
			}
			return nil
		}}
		if _, err := s.callUndo(withData(), limited); !errors.Is(err, denied) {
			t.Errorf("an undo by a user without access to Secrets returned %v", err)
		}

		stale := withData()
		stale.Id = s.newID()
		plan, err := s.callUndo(stale, writerNamed("ben"))
		if err != nil {
			t.Fatal(err)
		}
		stale.Confirmed = plan
		s.release(3)
		s.wantUndoRefused(stale, "has changed meanwhile")

		s.run(10 * time.Second)
		s.takeTimeline().wantNone("reverted")
		s.wantRunning("db:v1", "web:v3")
	})
}

func TestReleasesRevealNoSecrets(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1, 2)

		rows := s.Store.List(release.KindContent, "default", "")
		if len(rows) != 2 {
			t.Fatalf("there are %d Contents, want 2", len(rows))
		}
		for _, row := range rows {
			if sealed := leadertest.Decode[release.Content](s.World, row).Sealed; bytes.Contains(sealed, []byte("\x1f\x8b\x08\x00")) {
				t.Errorf("%s is compressed, but not encrypted", row.Key)
			}
		}
		if body := leadertest.MustGet(s.World, object.ProjectHistoryKey("default")).Body; bytes.Contains(body, []byte("KEY")) {
			t.Errorf("the History has the data of a Secret: %s", body)
		}
	})
}

func TestAppliesAndUndosExcludeEachOther(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1)
		first := s.newApplier("ana")
		second := s.newApplier("ben")
		wantWait := func(a applier, want string) {
			t.Helper()
			if got := a.hold(); got != want {
				t.Fatalf("%s waits for %q, want %q", a.user, got, want)
			}
		}

		wantWait(first, "")
		wantWait(second, "another command by ana")
		first.submit(shopVersion(2))
		s.wantUndoRefused(withData(), "release 2 by ana is in progress")

		s.replaceLeader()
		wantWait(second, "release 2 by ana")
		wantWait(first, "")
		first.finish(12 * time.Second)
		s.wantReleases("1 apply succeeded", "2 apply succeeded")

		s.holdReverts = true
		s.startUndo(withData())
		s.run(30 * time.Second)
		wantWait(second, "an undo of project default by ben")
		s.wantRunning()
		if text := s.project().DescribeUndo(time.Now()); !strings.HasSuffix(text, "to release 1 with its data: reverting the data") {
			t.Errorf("the undo is described as %q", text)
		}

		s.holdReverts = false
		s.awaitUndo()
		second.apply(shopVersion(3))
		s.wantRunning("db:v1", "web:v3")
	})
}

// A CLI before 0.6.0 wrote the objects itself, and left such a record if it lost contact.
func TestUnfinishedReleaseWithoutRunCanBeUndone(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1, 2)
		s.StopLeader()
		stored := s.project()
		stored.Run = nil
		head := stored.Head()
		*head = release.Release{Number: head.Number, ID: head.ID, Origin: release.ByApply, At: head.At, Outcome: release.InProgress}
		s.Put(stored)

		s.StartLeader()
		s.run(time.Second)
		s.wantReleases("1 apply succeeded", "2 apply interrupted")

		s.undo(withData())
		s.wantReverted(s.snapshotNamed("before-release-2").ID, "data")
		s.wantRunning("db:v1", "web:v1")

		s.undo(&skeinv1.UndoReleaseRequest{To: 2})
		s.wantRunning("db:v1", "web:v2")
	})
}

func TestReleaseSnapshotSurvivesLeader(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1)
		a := s.newApplier("ana")
		a.submit(shopVersion(2))
		if s.project().Pending() == nil {
			t.Fatal("the release does not wait for a snapshot")
		}

		s.replaceLeader()

		if warnings := a.finish(12 * time.Second); len(warnings) > 0 {
			t.Errorf("the release has the warnings %q", warnings)
		}
		s.takeTimeline().wantOrder("saved before-release-2", "start migrate2:works")
		s.wantReleases("1 apply succeeded", "2 apply succeeded")
	})
}

func TestUndoSurvivesLeaderAtEachStep(t *testing.T) {
	t.Parallel()
	for n := 1; n <= 40; n += testtier.Size(5, 3, 1) {
		t.Run(fmt.Sprint("after ", n, " transactions"), func(t *testing.T) {
			withShop(t, func(s *shop) {
				s.release(1, 2)
				s.takeTimeline()

				s.startUndo(withData())
				stopped := s.StopLeaderAfter(n)
				for i := 0; i < 100 && !stopped(); i++ {
					s.run(100 * time.Millisecond)
				}
				s.replaceLeader()
				s.awaitUndo()

				events := s.takeTimeline()
				events.wantOrder("stop db:v1", "reverted", "start db:v1", "ready db:v1", "start web:v1")
				events.wantOrder("stop web:v2", "start db:v1")
				events.wantNone("start migrate", "start web:v2")
				s.wantReverted(s.snapshotNamed("before-release-2").ID, "data")
				s.wantReleases("1 apply succeeded", "2 apply succeeded", "3 undo succeeded")
			})
		})
	}
}

func TestFailedRevertKeepsCurrentRelease(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1, 2)
		s.takeTimeline()
		s.revertErrors[s.VolumeOf("data").Name+"/"+s.snapshotNamed("before-release-2").ID] = "the snapshot's data is damaged"

		s.undo(withData())

		s.takeTimeline().wantNone("start web:v1", "start migrate")
		s.wantRunning("db:v1", "web:v2")
		s.wantReleases("1 apply succeeded", "2 apply succeeded")
		if text := s.project().DescribeUndo(time.Now()); !strings.Contains(text, "did not return to release 1") || !strings.Contains(text, "damaged") {
			t.Errorf("the undo is described as %q, want its failure", text)
		}
	})
}

// blockUndo starts an undo from release 2 to 1 that reverts the data, but cannot write the objects.
func (s *shop) blockUndo() {
	s.T.Helper()
	s.release(1, 2)
	s.holdReverts = true
	s.startUndo(withData())
	s.Put(&corev1.ResourceQuota{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "full", UID: "full"},
		Spec:       corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourceSecrets: resource.MustParse("1")}},
	})

	s.holdReverts = false
	s.run(30 * time.Second)
	if u := s.project().Undo; u == nil || !u.Stuck() {
		s.T.Fatalf("the undo is %+v, want it to be stuck", u)
	}
}

func TestStuckUndoKeepsNewerCodeFromEarlierData(t *testing.T) {
	withShop(t, func(s *shop) {
		s.blockUndo()

		if s.newApplier("ana").hold() == "" {
			t.Error("an apply has replaced the undo")
		}
		s.wantUndoRefused(&skeinv1.UndoReleaseRequest{To: 2}, "is in progress")
		s.run(10 * time.Second)
		s.wantRunning()
		if text := s.project().DescribeUndo(time.Now()); !strings.Contains(text, "skein rollout undo --data --to-revision 2") {
			t.Errorf("the undo is described as %q, want the way back", text)
		}

		setAside := s.snapshotNamed(s.project().Undo.SetAside)
		s.undo(&skeinv1.UndoReleaseRequest{Data: true, To: 2})

		s.wantReverted(setAside.ID, "data")
		s.wantRunning("db:v1", "web:v2")
	})
}

func TestFailedReplacementOfStuckUndoKeepsPodsStopped(t *testing.T) {
	withShop(t, func(s *shop) {
		s.blockUndo()
		stuck := s.project().Undo
		s.revertErrors[s.VolumeOf("data").Name+"/"+s.snapshotNamed(stuck.SetAside).ID] = "the snapshot's data is damaged"
		s.takeTimeline()

		s.startUndo(&skeinv1.UndoReleaseRequest{Data: true, To: 2})
		s.run(time.Minute)

		s.takeTimeline().wantNone("start")
		h := s.project()
		if h.Undo == nil || h.Undo.ID != stuck.ID || !strings.Contains(h.LastUndo.Problem, "damaged") {
			t.Fatalf("the undo is %+v and the last one is %+v, want the stuck one and the failed one", h.Undo, h.LastUndo)
		}
		s.wantReleases("1 apply succeeded", "2 apply succeeded", "3 undo in progress")

		s.Delete(state.Key{Kind: object.KindResourceQuota, Namespace: "default", Name: "full"})
		s.awaitUndo()

		s.takeTimeline().wantNone("start web:v2")
		s.wantRunning("db:v1", "web:v1")
	})
}

func TestApplyReplacesStuckUndoAfterDown(t *testing.T) {
	withShop(t, func(s *shop) {
		s.blockUndo()
		s.Delete(leadertest.DeploymentKey("db"))
		s.Delete(leadertest.DeploymentKey("web"))
		s.run(10 * time.Second)

		s.release(2)

		s.wantRunning("db:v1", "web:v2")
	})
}

func TestPartOfProjectDoesNotReplaceStuckUndo(t *testing.T) {
	withShop(t, func(s *shop) {
		s.blockUndo()
		s.Delete(leadertest.DeploymentKey("db"))
		s.Delete(leadertest.DeploymentKey("web"))
		s.run(10 * time.Second)

		for _, a := range []applier{{oneOff: true}, {restricted: true}} {
			a.s = s
			a.id = s.newID()
			a.keeps = true
			_, err := a.trySubmit(serviceManifest("db:v1", "data", ""))
			wantRefusal(t, err, "is stuck")
			a.send(skeinv1.ReleaseStep_RELEASE_STEP_END)
		}

		s.run(10 * time.Second)
		s.wantRunning()
	})
}

func TestUndoStartsServiceThatWasStoppedBeforeRelease(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1)
		s.EditDeployment("web", leadertest.Replicas(0))
		s.run(10 * time.Second)
		s.release(2)

		s.undo(withData())

		s.wantRunning("db:v1", "web:v1")
	})
}

func TestDeploymentReturnsToRevisionThatRanSinceRollback(t *testing.T) {
	withShop(t, func(s *shop) {
		s.PushImages("db:v1", "db:crash")
		s.write(plainDatabase("db:v1"))
		s.write(plainDatabase("db:crash"))
		s.run(time.Minute)
		s.wantRunning("db:v1")

		aged := s.history(object.DeploymentHistoryKey("default", "db"))
		aged.Head().At = time.Now().Add(-2 * object.MaxAttemptGap)
		s.Put(aged)
		s.write(plainDatabase("db:v3"))
		id := s.snapshotNamed("before-revision-3").ID

		s.undo(&skeinv1.UndoReleaseRequest{Deployment: "db", Data: true})

		s.wantReverted(id, "data")
		s.wantRunning("db:v1")
	})
}

func TestFailedReleaseOffersDataOfItsPredecessor(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1)
		s.fail(2)

		aged := s.VolumeStateOf("data")
		aged.Mirror.Snapshots[0].Expires = time.Now().Add(-time.Second)
		s.Put(aged)
		s.run(time.Minute)

		if hint := s.fail(3).Advice(); !strings.Contains(hint, "skein rollout undo --data --to-revision 2") {
			t.Errorf("the hint is %q, want the command that returns to release 2", hint)
		}
		s.wantUndoRefused(withData(), "a release that has its data (2)")
	})
}

func TestRefusedUndoSuggestsNoReleaseThatLacksTheSameData(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1, 2, 3)

		row, _ := s.Store.Get(leadertest.ClaimKey("data"))
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			t.Fatal(err)
		}
		claim.Spec.VolumeName = "restored"
		s.Put(claim)

		s.wantUndoRefused(withData(), "restore a backup")
	})
}

func TestUndoLeavesServiceThatItsReleaseLeftStopped(t *testing.T) {
	withShop(t, func(s *shop) {
		s.newApplier("ana").apply(shopVersion(1) + serviceManifest("debug:v1", "", ""))
		s.EditDeployment("debug", leadertest.Replicas(0))
		s.run(10 * time.Second)
		withoutProfile := s.newApplier("ana")
		withoutProfile.keeps = true
		withoutProfile.apply(shopVersion(2))

		s.undo(withData())

		s.wantRunning("db:v1", "web:v1")
	})
}

func TestUpdateAfterRestoreAndDownCanBeUndone(t *testing.T) {
	withShop(t, func(s *shop) {
		s.write(shopVersion(1))                         // like a restore, it records no release
		for _, service := range []string{"web", "db"} { // the first "down" is interrupted
			if _, err := s.Leader().CancelRelease(s.Ctx, "ana", "default", ""); err != nil {
				t.Fatal(err)
			}
			s.Delete(leadertest.DeploymentKey(service))
			s.run(10 * time.Second)
		}
		s.Delete(state.Key{Kind: object.KindJob, Namespace: "default", Name: "migrate-1"})
		s.release(2)
		s.wantReleases("1 found succeeded", "2 apply succeeded")

		s.undo(&skeinv1.UndoReleaseRequest{})

		s.wantRunning("db:v1", "web:v1")
	})
}

func TestDataFromDockerBelongsToNoEarlierRelease(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1)
		s.Delete(leadertest.DeploymentKey("db"))
		s.Delete(leadertest.DeploymentKey("web"))
		s.Delete(state.Key{Kind: object.KindJob, Namespace: "default", Name: "migrate-1"})
		s.run(10 * time.Second)

		s.Put(&cluster.DockerProject{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: cluster.DockerProjectName, UID: "moved"},
			Spec:       dockerproject.Spec{Phase: dockerproject.InStarting},
		})
		s.release(2)

		if data := s.project().Numbered(1).Data; data != nil {
			t.Errorf("release 1 has the data %+v", data)
		}
	})
}
