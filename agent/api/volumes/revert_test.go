package volumes_test

import (
	"context"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var revertTime = snapshotTime.Add(time.Hour + time.Nanosecond)

func (w *snapshotWorld) RevertVolume(_ context.Context, _ state.Key, req storage.RevertRequest) (storage.RevertPlan, error) {
	w.requests <- req
	plan := storage.RevertPlan{ID: "id-" + req.Name, At: snapshotTime, Claims: []string{"data", "wal"}, LeftOut: []string{"logs"}, Pods: []string{"archiver"}}
	if !req.Preview {
		plan.Since = revertTime
	}
	return plan, nil
}

func (w *snapshotWorld) revert(req *skeinv1.RevertVolumeRequest) func() *skeinv1.RevertVolumeResponse {
	w.T.Helper()
	stream, err := w.client.RevertVolume(w.T.Context(), req)
	return receiver[*skeinv1.RevertVolumeResponse](w.T, stream, err)
}

// putArchiver stores a Pod that uses only the claim "wal".
func (w *snapshotWorld) putArchiver(ready corev1.ConditionStatus) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "archiver", Namespace: "default", UID: "p"}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "wal", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "wal"}}}}
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}}
	w.Put(pod)
}

func TestPreviewRevert(t *testing.T) {
	w := newSnapshotWorld(t)

	got, err := w.client.PreviewVolumeRevert(t.Context(), &skeinv1.PreviewVolumeRevertRequest{Claim: "data", Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	want := &skeinv1.VolumeRevertPlan{
		SnapshotId: "id-a", At: snapshotTime.Unix(), Claims: []string{"data", "wal"}, LeftOut: []string{"logs"}, Pods: []string{"archiver"},
	}
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
		t.Errorf("plan (-want +got):\n%s", diff)
	}
	if got, want := <-w.requests, (storage.RevertRequest{Name: "a", Preview: true}); got != want {
		t.Errorf("the leader received %+v, want %+v", got, want)
	}
}

func TestRevertWaitsForThePodsOfAllClaims(t *testing.T) {
	w := newSnapshotWorld(t)
	w.putArchiver(corev1.ConditionFalse)
	w.record(storage.MirrorState{
		Revert:     &storage.Revert{Since: revertTime, Phase: storage.RevertStopping},
		LastRevert: &storage.RevertResult{Since: snapshotTime, Problem: "an earlier revert failed"},
	})

	next := w.revert(&skeinv1.RevertVolumeRequest{Claim: "data", Name: "a", SnapshotId: "id-a", RequestId: "r1"})
	wantSummary(t, next().GetProgress(), "stopping the Pods")
	if got, want := <-w.requests, (storage.RevertRequest{Name: "a", ID: "id-a", Request: "r1"}); got != want {
		t.Errorf("the leader received %+v, want %+v", got, want)
	}

	w.record(storage.MirrorState{Revert: &storage.Revert{Since: revertTime, Phase: storage.RevertWriting, Problem: "node n1 is down"}})
	wantSummary(t, next().GetProgress(), "waiting: node n1 is down")

	previous := w.snapshot("previous", storage.SnapshotReady, "n1")
	previous.Expires = snapshotTime.Add(storage.KeepDeleted)
	w.record(storage.MirrorState{Snapshots: []storage.Snapshot{previous}, LastRevert: &storage.RevertResult{Since: revertTime, SetAside: "previous"}})
	wantSummary(t, next().GetProgress(), "the data is reverted; waiting for pod archiver")

	// Another revert does not change the result of this one.
	w.record(storage.MirrorState{LastRevert: &storage.RevertResult{Since: revertTime.Add(time.Second), Problem: "no room"}})
	w.putArchiver(corev1.ConditionTrue)
	last := next()
	if p := last.GetProgress(); !p.GetDone() || p.GetExitCode() != 0 || !last.GetReverted() {
		t.Errorf("got %v, want success", last)
	}
	if got := last.GetSetAside(); got.GetName() != "previous" || got.GetExpires() != previous.Expires.Unix() {
		t.Errorf("the data was set aside as %v, want %+v", got, previous)
	}
}

func TestRevertReportsItsResultIfThePodsTimeOut(t *testing.T) {
	w := newSnapshotWorld(t)
	w.putArchiver(corev1.ConditionFalse)
	w.record(storage.MirrorState{LastRevert: &storage.RevertResult{Since: revertTime}})

	next := w.revert(&skeinv1.RevertVolumeRequest{Claim: "data", Name: "a", TimeoutMs: 1})
	wantSummary(t, next().GetProgress(), "the data is reverted; waiting for pod archiver")

	last := next()
	wantFailure(t, last.GetProgress(), backend.ExitPending, "why the Pods are not ready")
	if !last.GetReverted() {
		t.Errorf("got %v, want the result of the revert", last)
	}
}

func TestRevertFails(t *testing.T) {
	w := newSnapshotWorld(t)
	w.record(storage.MirrorState{LastRevert: &storage.RevertResult{Since: revertTime, Problem: "the snapshot is damaged"}})

	last := w.revert(&skeinv1.RevertVolumeRequest{Claim: "data", Name: "a"})()
	wantFailure(t, last.GetProgress(), backend.ExitFailed, "the revert failed: the snapshot is damaged")
	if last.GetReverted() {
		t.Errorf("got %v, want no result", last)
	}
}

func TestInterruptedRevertIsNotRepeated(t *testing.T) {
	w := newSnapshotWorld(t)
	w.record(storage.MirrorState{Revert: &storage.Revert{Since: revertTime, Phase: storage.RevertSaving}})
	started := w.revert(&skeinv1.RevertVolumeRequest{Claim: "data", Name: "a", RequestId: "r1"})().GetStarted()
	<-w.requests
	retry := &skeinv1.RevertVolumeRequest{Claim: "data", Name: "a", RequestId: "r1", Started: started}

	wantSummary(t, w.revert(retry)().GetProgress(), "setting the current data aside")

	// The volume no longer has the request's ID after another user's revert.
	w.record(storage.MirrorState{LastRevert: &storage.RevertResult{Since: revertTime.Add(time.Second), Request: "r2"}})
	wantFailure(t, w.revert(retry)().GetProgress(), backend.ExitFailed, "the result of the revert is unknown")

	if len(w.requests) > 0 {
		t.Errorf("the leader received another request: %+v", <-w.requests)
	}
}
