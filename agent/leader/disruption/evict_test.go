package disruption_test

import (
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestConcurrentEvictionsRespectTheBudget(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1")
		w.Settle()
		w.PutBudget("web", 2) // the cache has not seen it yet
		var (
			mu       sync.Mutex
			refusals []string
			wg       sync.WaitGroup
		)
		for _, pod := range w.Pods() {
			wg.Go(func() {
				blocked, err := w.Leader().Evict(w.Ctx, object.KeyOf(pod), func() (uint64, error) {
					pod.DeletionTimestamp = new(metav1.NewTime(time.Now().Add(time.Minute)))
					pod.DeletionGracePeriodSeconds = new(int64(60))
					op, err := object.Put(pod, object.AnyVersion)
					if err != nil {
						return 0, err
					}
					return w.Commit(w.Ctx, &logv1.Txn{Ops: []*logv1.Op{op}})
				})
				if err != nil {
					t.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				refusals = append(refusals, blocked...)
			})
		}
		wg.Wait()
		const refusal = "The disruption budget web needs 2 healthy pods and has 2 currently"
		if diff := cmp.Diff([]string{refusal, refusal}, refusals); diff != "" {
			t.Errorf("refusals (-want +got):\n%s", diff)
		}
		marked := 0
		for _, pod := range w.Pods() {
			if core.PodCondition(pod, corev1.DisruptionTarget).Reason == "EvictionByEvictionAPI" {
				marked++
			}
		}
		if marked != 1 {
			t.Errorf("%d Pods have the DisruptionTarget condition, want 1", marked)
		}
		w.Advance(2 * time.Minute)
		w.WantComplete("web", 3)
	})
}
