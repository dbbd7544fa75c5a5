package diagnose_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestPodThatWaitsForRestoredFilesIsNotReportedAsUnschedulable(t *testing.T) {
	t.Parallel()
	const refusal = "pod/db cannot be scheduled: 0/3 nodes fit"
	for name, tt := range map[string]struct {
		move *storage.VolumeMove
		want string
	}{
		"copying":     {&storage.VolumeMove{To: "n2", Convert: storage.ToMirrored}, "pod/db starts when the files of claim data are in its mirrored volume"},
		"blocked":     {&storage.VolumeMove{To: "n2", Convert: storage.ToMirrored, Problem: "the disk is full"}, refusal},
		"not started": {nil, refusal},
	} {
		scene := newMirrorScene()
		scene.state.AwaitsMirror = true
		scene.state.Move = tt.move
		scene.pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: "0/3 nodes fit"}}
		dg := scene.store(t).Server.Diagnoser

		ref := &skeinv1.ObjectRef{Kind: "pod", Namespace: "default", Name: "db"}
		got, err := dg.ProgressOf(*object.KindsByName[object.KindPod], ref, &skeinv1.AwaitRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff([]string{tt.want}, got.Lines); diff != "" {
			t.Errorf("%s: lines (-want +got):\n%s", name, diff)
		}
	}
}
