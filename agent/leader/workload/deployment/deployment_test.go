package deployment_test

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// The leader must converge to the desired state from arbitrary store contents.
func TestDeploymentsConvergeFromAnyState(t *testing.T) {
	t.Parallel()
	for seed := range leadertest.Seeds(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := rand.New(rand.NewPCG(seed, 7))
				w := leadertest.New(t, "n1")
				for _, name := range []string{"n1", "n2", "n3", "n4"} {
					w.Join(name)
				}
				strategy := leadertest.Rolling(r.IntN(3), 1+r.IntN(2))
				replicas := int32(r.IntN(7))
				w.Deploy("web", replicas, "web:v2", strategy)
				putRandomObjects(w, r)
				w.StartLeader()
				if r.IntN(2) == 0 {
					time.Sleep(time.Duration(r.IntN(1000)) * time.Millisecond)
					w.PowerOff("n4")
				}
				time.Sleep(40 * time.Second)
				synctest.Wait()
				w.WantComplete("web", replicas)
				w.WantOnlyImage("web:v2")
				w.Close()
			})
		})
	}
}

// putRandomObjects stores random Revisions and Pods, with and without owners.
func putRandomObjects(w *leadertest.World, r *rand.Rand) {
	d := w.Deployment("web")
	var owners []*object.Revision
	for i, image := range []string{"web:v1", "web:v2", "web:v0", "gone:v1"} {
		if r.IntN(3) == 0 {
			continue
		}
		owner := d.DeepCopy()
		owner.Spec.Template.Spec.Containers[0].Image = image
		if strings.HasPrefix(image, "gone") {
			owner.UID = "deploy-gone" // its Deployment no longer exists
		}
		rev := deployment.NewRevision(owner, object.TemplateHash(&owner.Spec.Template), int64(i+1), fmt.Sprintf("rev-%d", i), time.Now())
		owners = append(owners, rev)
		if r.IntN(6) > 0 {
			w.Put(rev)
		} // otherwise its Pods are orphans
	}
	if len(owners) == 0 {
		return
	}
	for i := range r.IntN(20) {
		p := deployment.NewPod(owners[r.IntN(len(owners))], r.Uint64(), fmt.Sprintf("pod-%d", i), time.Now().Add(-time.Minute))
		p.UID = types.UID(fmt.Sprintf("pod-%d", i))
		p.Spec.NodeName = []string{"", "n1", "n2", "n3", "n4", "nowhere"}[r.IntN(6)]
		p.Status.Phase = []corev1.PodPhase{corev1.PodPending, corev1.PodPending, corev1.PodRunning, corev1.PodFailed, corev1.PodSucceeded}[r.IntN(5)]
		if p.Status.Phase == corev1.PodRunning {
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}}
		}
		if r.IntN(5) == 0 {
			now := metav1.Now()
			p.DeletionTimestamp = &now
		}
		w.Put(p)
	}
}

// BenchmarkStep measures the cost of one Pod change in the store, the cache and the planner, for
// Deployments of up to 1000 Pods.
func BenchmarkStep(b *testing.B) {
	for _, n := range []int32{10, 100, 1000} {
		b.Run(fmt.Sprintf("replicas=%d", n), func(b *testing.B) {
			w := leadertest.New(b, "n1")
			w.Put(&corev1.Node{
				ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"},
				Status: corev1.NodeStatus{
					Allocatable: corev1.ResourceList{corev1.ResourcePods: *leadertest.PodCount(2000)},
					Conditions:  []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
				},
			})
			w.Deploy("web", n, "web:v1")
			r := controller.NewTerm(w.TermConfig(), slog.New(slog.DiscardHandler))
			deployments := deployment.New(r, disruption.New(r, workload.Planners{})).Controller()
			r.Cache.Subscribe(deployments.Watches)
			go func() { _ = r.Cache.Follow(b.Context(), w.Store) }()
			<-r.Cache.Synced
			sync := deployments.Reconcile
			for range 10 {
				if err := sync(b.Context(), leadertest.DeploymentKey("web")); err != nil && !strings.Contains(err.Error(), "requeue after") {
					b.Fatal(err)
				}
			}
			pods := w.Store.List(object.KindPod, "", "")
			if len(pods) != int(n) {
				b.Fatalf("got %d Pods, want %d", len(pods), n)
			}
			i := 0
			for b.Loop() {
				p, err := object.Decode[corev1.Pod](pods[i%len(pods)])
				if err != nil {
					b.Fatal(err)
				}
				p.Status.Message = fmt.Sprint(i)
				op, _ := object.Put(p, object.AnyVersion)
				index, err := w.Commit(b.Context(), &logv1.Txn{Ops: []*logv1.Op{op}})
				if err != nil {
					b.Fatal(err)
				}
				if err := r.Cache.Await(b.Context(), index); err != nil {
					b.Fatal(err)
				}
				_ = sync(b.Context(), leadertest.DeploymentKey("web"))
				i++
			}
		})
	}
}

// While many Pods start, the ready count is written periodically instead of once per Pod. The count
// is written immediately when the last Pod becomes ready.
func TestReadyCountWritesAreThrottled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := leadertest.New(t, "n1")
		w.StartLeader()
		defer w.Close()
		for _, name := range []string{"n1", "n2", "n3"} {
			w.Join(name)
		}
		w.Settle()
		written := 0
		var last, ready time.Time
		w.Watch(func(txn *logv1.Txn) {
			for _, op := range txn.GetOps() {
				switch op.GetPut().GetKey().GetKind() {
				case object.KindDeployment:
					written++
					last = time.Now()
				case object.KindPod:
					ready = time.Now()
				}
			}
		})
		w.Deploy("web", 90, "v1") // on each node, one Pod becomes ready every 100ms
		time.Sleep(4 * time.Second)
		synctest.Wait()
		w.WantComplete("web", 90)
		if written > 3*5+3 {
			t.Errorf("Deployment was written %d times in 3s, want at most 5 per second", written)
		}
		if !last.Equal(ready) {
			t.Errorf("completion was written %s after the last Pod became ready, want immediately", last.Sub(ready))
		}
	})
}
