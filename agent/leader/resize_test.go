package leader_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

func TestNoPodIsBoundDuringResize(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) { // 4 cores
		w.Deploy("db", 1, "db", leadertest.Requests("1", "1Gi"))
		w.Advance(10 * time.Second)
		pod := w.OnlyPod()
		err := w.Leader().Resize(w.T.Context(), func() (uint64, error) {
			w.Deploy("web", 1, "web", leadertest.Requests("2", "1Gi"))
			w.Advance(time.Second)
			pod.Spec.Containers[0].Resources.Requests[corev1.ResourceCPU] = resource.MustParse("3")
			pod.Generation = 2
			w.Put(pod)
			return w.Store.Index(), nil
		})
		if err != nil {
			w.T.Fatal(err)
		}
		w.Advance(10 * time.Second)
		if got := w.AppPodsByNode("web"); got["n1"] != 0 || len(w.Pods()) != 2 {
			w.T.Errorf("Pods of web by node = %v, want one that is pending", got)
		}
	})
}
