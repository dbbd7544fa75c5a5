package scheduler_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// BenchmarkBound measures Pod binding on a thousand nodes, through a three-voter Raft log that is
// synced to disk and replicated over TCP. It reports the throughput when many Pods are created at
// once, and the latency of a single Pod from its create request until its node sees it.
func BenchmarkBound(b *testing.B) {
	b.Run("nodes=1000/at-once=5000", func(b *testing.B) {
		v := leadertest.NewRaftCluster(b, 1000)
		const n = 5000
		for i := 0; b.Loop(); i++ {
			names := make([]string, n)
			for j := range names {
				names[j] = fmt.Sprintf("p-%d-%d", i, j)
			}
			bound := awaitBound(v, names)
			createPods(v, names, 250)
			<-bound
			b.StopTimer()
			deletePods(v, names)
			b.StartTimer()
		}
		b.ReportMetric(float64(n*b.N)/b.Elapsed().Seconds(), "Pods/s")
	})
	b.Run("nodes=1000/one-by-one", func(b *testing.B) {
		v := leadertest.NewRaftCluster(b, 1000)
		var latencies []time.Duration
		for i := 0; b.Loop(); i++ {
			name := fmt.Sprintf("p-%d", i)
			bound := awaitBound(v, []string{name})
			start := time.Now()
			createPods(v, []string{name}, 1)
			<-bound
			latencies = append(latencies, time.Since(start))
		}
		slices.Sort(latencies)
		b.ReportMetric(float64(latencies[len(latencies)/2].Microseconds())/1000, "p50-ms")
		b.ReportMetric(float64(latencies[len(latencies)*99/100].Microseconds())/1000, "p99-ms")
	})
}

// createPods creates Pods in concurrent transactions of batchSize Pods each.
func createPods(v *leadertest.RaftCluster, names []string, batchSize int) {
	var wg sync.WaitGroup
	for batch := range slices.Chunk(names, batchSize) {
		wg.Go(func() {
			txn := &logv1.Txn{}
			for _, name := range batch {
				txn.Ops = append(txn.Ops, v.CreateOp(&corev1.Pod{
					ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("uid-" + name)},
					Spec: corev1.PodSpec{Containers: []corev1.Container{{
						Name: "c", Image: "skein/demo:v1", Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{
							corev1.ResourceCPU: resource.MustParse("100m"), corev1.ResourceMemory: resource.MustParse("64Mi"),
						}},
					}}},
				}))
			}
			v.Commit(txn)
		})
	}
	wg.Wait()
}

// deletePods deletes the Pods and waits for the commit.
func deletePods(v *leadertest.RaftCluster, names []string) {
	txn := &logv1.Txn{}
	for _, name := range names {
		txn.Ops = append(txn.Ops, object.Delete(state.Key{Kind: object.KindPod, Namespace: "default", Name: name}, object.AnyVersion))
	}
	v.Commit(txn)
}

// awaitBound returns a channel that is closed once all the Pods are bound, as seen on the stream
// that nodes follow.
func awaitBound(v *leadertest.RaftCluster, names []string) <-chan struct{} {
	done := make(chan struct{})
	ready := make(chan struct{})
	missing := make(map[string]bool, len(names))
	for _, name := range names {
		missing[name] = true
	}
	go func() {
		defer close(done)
		first := true
		for batch, err := range v.Leader.Store().Follow(v.B.Context(), v.Leader.Store().Index(), v.Leader.Store().StoreID(), []state.Selector{{Kind: object.KindPod}}) {
			if err != nil {
				return
			}
			for _, row := range batch.Puts {
				if !slices.Contains(row.Index, object.NodeIndex("")) {
					delete(missing, row.Key.Name)
				}
			}
			if first {
				first = false
				close(ready)
			}
			if len(missing) == 0 {
				return
			}
		}
	}()
	<-ready
	return done
}
