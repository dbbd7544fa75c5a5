package deployment_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestDeploymentSpreadsPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1")
		w.Settle()
		w.WantComplete("web", 6)
		if diff := cmp.Diff(map[string]int{"n1": 2, "n2": 2, "n3": 2}, w.PodsByNode()); diff != "" {
			t.Errorf("Pods on nodes (-want +got):\n%s", diff)
		}
		for _, p := range w.Pods() {
			owner := metav1.GetControllerOf(p)
			if owner == nil || owner.Kind != object.KindRevision || !strings.HasPrefix(p.Name, owner.Name+"-") {
				t.Errorf("pod %s is owned by %v, want its Revision", p.Name, owner)
			}
			if p.Labels["app"] != "web" || p.Labels[object.LabelTemplateHash] == "" {
				t.Errorf("pod %s has labels %v, want app=web and a template hash", p.Name, p.Labels)
			}
		}
		d := w.Deployment("web")
		for _, c := range d.Status.Conditions {
			if c.Status != corev1.ConditionTrue {
				t.Errorf("condition %s is %s (%s), want True", c.Type, c.Status, c.Reason)
			}
		}
		if d.Annotations[object.AnnotationRevision] != "1" {
			t.Errorf("revision = %q, want 1", d.Annotations[object.AnnotationRevision])
		}
		if got := w.Events("web"); got["ScaledUp"] == 0 || got["NewRevision"] != 1 {
			t.Errorf("events = %v, want ScaledUp and one NewRevision", got)
		}
	})
}

func TestNewPodsAreScheduledOnCreation(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		var created, waiting int
		w.Watch(func(txn *logv1.Txn) {
			for _, op := range txn.GetOps() {
				if op.GetKey().GetKind() == object.KindPod && op.GetPut() != nil && op.GetExpect() == 0 {
					created++
					if strings.Contains(strings.Join(op.GetPut().GetIndex(), " ")+" ", object.NodeIndex("")+" ") {
						waiting++
					}
				}
			}
		})
		w.Deploy("web", 3, "web:v1")
		w.Settle()
		if created != 3 || waiting != 0 {
			t.Errorf("created %d Pods, %d of them unscheduled; want 3 and 0", created, waiting)
		}
	})
}

func TestDeploymentScales(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		for _, replicas := range []int32{2, 7, 3, 0, 4} {
			w.Deploy("web", replicas, "web:v1")
			w.Settle()
			w.WantComplete("web", replicas)
			if got := len(w.Pods()); got != int(replicas) {
				t.Errorf("got %d Pods after scaling to %d", got, replicas)
			}
		}
		if got := len(w.Store.List(object.KindRevision, "", "")); got != 1 {
			t.Errorf("got %d revisions after scaling, want 1", got)
		}
	})
}

func TestRollingUpdateStaysWithinBounds(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ surge, unavailable int }{{1, 0}, {0, 1}, {2, 2}, {5, 0}, {0, 5}} {
		t.Run(fmt.Sprintf("surge %d, unavailable %d", tt.surge, tt.unavailable), func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.Deploy("web", 5, "web:v1", leadertest.Rolling(tt.surge, tt.unavailable))
				w.Settle()
				w.EnforceBounds(5+tt.surge, 5-tt.unavailable)
				w.Deploy("web", 5, "web:v2", leadertest.Rolling(tt.surge, tt.unavailable))
				time.Sleep(10 * time.Second)
				synctest.Wait()
				w.WantComplete("web", 5)
				for _, p := range w.Pods() {
					if got := p.Spec.Containers[0].Image; got != "web:v2" {
						t.Errorf("pod %s runs %s, want web:v2", p.Name, got)
					}
				}
			})
		})
	}
}

func TestManualRollbackKeepsOldVersionAvailable(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 4, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		w.EnforceBounds(5, 4)
		w.Deploy("web", 4, "web:bad", leadertest.Rolling(1, 0), annotated(object.AnnotationRollback, object.RollbackManual))
		time.Sleep(time.Minute)
		synctest.Wait()
		s := w.Deployment("web").Status
		if s.AvailableReplicas != 4 || s.UpdatedReplicas != 1 {
			t.Errorf("%d available and %d updated, want 4 and 1", s.AvailableReplicas, s.UpdatedReplicas)
		}
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		if c := deployment.ConditionOf(w.Deployment("web").Status.Conditions, appsv1.DeploymentProgressing); c.Reason != object.ReasonProgressDeadline {
			t.Errorf("progress after 11 minutes = %s since %s (now %s), want %s", c.Reason, c.LastUpdateTime, time.Now(), object.ReasonProgressDeadline)
		}
		w.Deploy("web", 4, "web:v1", leadertest.Rolling(1, 0)) // revert
		w.Settle()
		w.WantComplete("web", 4)
		if got := w.Deployment("web").Annotations[object.AnnotationRevision]; got != "3" {
			t.Errorf("revision after reverting = %s, want 3", got)
		}
		if got := len(w.Store.List(object.KindRevision, "", "")); got != 2 {
			t.Errorf("got %d revisions, want 2", got)
		}
	})
}

func TestRecreateNeverOverlapsVersions(t *testing.T) {
	recreate := func(d *appsv1.Deployment) { d.Spec.Strategy.Type = appsv1.RecreateDeploymentStrategyType }
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", recreate)
		w.Settle()
		w.Watch(func(*logv1.Txn) {
			images := map[string]bool{}
			for _, row := range w.Store.List(object.KindPod, "default", "") {
				images[leadertest.Decode[corev1.Pod](w, row).Spec.Containers[0].Image] = true
			}
			if len(images) > 1 {
				t.Errorf("images %v exist at the same time", images)
			}
		})
		w.Deploy("web", 3, "web:v2", recreate)
		time.Sleep(5 * time.Second)
		synctest.Wait()
		w.WantComplete("web", 3)
	})
}

func TestMinReadySecondsDelaysAvailability(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 2, "web:v1", func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 20 })
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if s := w.Deployment("web").Status; s.ReadyReplicas != 2 || s.AvailableReplicas != 0 {
			t.Errorf("after 10s: %d ready and %d available, want 2 and 0", s.ReadyReplicas, s.AvailableReplicas)
		}
		time.Sleep(15 * time.Second)
		synctest.Wait()
		w.WantComplete("web", 2)
	})
}

func TestFailedAndDeletedPodsAreReplaced(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1")
		w.Settle()
		time.Sleep(10 * time.Second)
		pods := w.Pods()
		pods[0].Status.Phase = corev1.PodFailed
		w.Put(pods[0])
		w.Delete(object.KeyOf(pods[1]))
		now := metav1.Now()
		pods[2].DeletionTimestamp = &now
		w.Put(pods[2])
		w.Settle()
		w.WantComplete("web", 3)
		for _, p := range w.Pods() {
			for _, old := range pods {
				if p.Name == old.Name {
					t.Errorf("pod %s still exists", p.Name)
				}
			}
		}
	})
}

func TestFailedPodReplacementIsDelayed(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		created := 0
		w.Watch(func(txn *logv1.Txn) {
			for _, op := range txn.GetOps() {
				if op.GetKey().GetKind() == object.KindPod && op.GetPut() != nil && op.Expect != nil && op.GetExpect() == 0 {
					created++
				}
			}
		})
		for _, name := range leadertest.ThreeNodes { // only the test updates Pod status
			w.Freeze(name)
		}
		w.Deploy("web", 1, "web:v1")
		for range 60 {
			time.Sleep(500 * time.Millisecond)
			for _, p := range w.Pods() {
				if p.Status.Phase != corev1.PodFailed {
					p.Status.Phase = corev1.PodFailed
					w.Put(p)
				}
			}
		}
		synctest.Wait()
		if created < 2 || created > 4 {
			t.Errorf("created %d Pods in 30s of immediate failures, want about 3", created)
		}
	})
}

func TestThousandReplicasTakeFewTransactions(t *testing.T) {
	leadertest.SkipIfShort(t)
	var nodes []string
	for i := range 20 {
		nodes = append(nodes, fmt.Sprintf("n%02d", i))
	}
	leadertest.Run(t, nodes, func(w *leadertest.World) {
		for _, name := range nodes { // node reports would add transactions
			w.Freeze(name)
		}
		before := len(w.Transactions())
		w.Deploy("web", 1000, "web:v1")
		w.Settle()
		if got := len(w.Pods()); got != 1000 {
			t.Fatalf("got %d Pods, want 1000", got)
		}
		for name, n := range w.PodsByNode() {
			if n != 50 {
				t.Errorf("%d Pods on %q, want 50", n, name)
			}
		}
		if n := len(w.Transactions()) - before; n > 30 {
			t.Errorf("1000 Pods took %d transactions, want at most 30", n)
		}
	})
}
