package scheduler_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

func TestNoPodStartsOnAHeldClaim(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		annotate := func(annotations map[string]string) {
			row, _ := w.Store.Get(leadertest.ClaimKey("data"))
			claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
			if err != nil {
				t.Fatal(err)
			}
			claim.Annotations = annotations
			w.Put(claim)
		}
		w.PutClaim("data", corev1.ReadWriteOnce)
		annotate(map[string]string{backup.AnnotationRestoring: "b1"})
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		pod := w.Pods()[0]
		if why := core.PodCondition(pod, corev1.PodScheduled).Message; pod.Spec.NodeName != "" || !strings.Contains(why, "is being restored") {
			t.Fatalf("the Pod of a held claim has the node %q and the message %q", pod.Spec.NodeName, why)
		}
		annotate(nil)
		w.Settle()
		if w.Pods()[0].Spec.NodeName == "" {
			t.Error("the Pod is not scheduled after the release")
		}
	})
}
