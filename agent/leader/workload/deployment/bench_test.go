package deployment_test

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// BenchmarkDeployment measures the CPU time needed to scale a Deployment from 0 to 1000 replicas on
// 100 nodes, roll out a new version and delete it. It uses a three-voter Raft log that is synced to
// disk. The whole process is measured: the leader, the other two voters, and the code that
// generates and merges node reports.
func BenchmarkDeployment(b *testing.B) {
	const replicas = 1000
	v := leadertest.NewRaftCluster(b, 100)
	runPods(v)
	v.Commit(&logv1.Txn{Ops: []*logv1.Op{v.CreateOp(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default", UID: "ns"}})}})
	putObject(v, benchDeployment("web:v1", 0))
	awaitDeployment(v, "web:v1", 0)
	start := time.Now()
	startCPU := cpuTime()
	var parts []time.Duration
	lap := func() { parts = append(parts, cpuTime()) }
	for b.Loop() {
		putObject(v, benchDeployment("web:v1", replicas))
		awaitDeployment(v, "web:v1", replicas)
		lap()
		putObject(v, benchDeployment("web:v2", replicas))
		awaitDeployment(v, "web:v2", replicas)
		lap()
		v.Commit(&logv1.Txn{Ops: []*logv1.Op{object.Delete(leadertest.DeploymentKey("web"), object.AnyVersion)}})
		awaitDeployment(v, "", 0)
		lap()
	}
	msPer := func(d time.Duration, pods float64) float64 {
		return float64(d.Microseconds()) / 1000 / pods / float64(b.N)
	}
	b.ReportMetric(msPer(cpuTime()-startCPU, 2*replicas), "cpu-ms/Pod") // each replica is created twice
	b.ReportMetric(msPer(cpuTime()-startCPU, replicas), "cpu-ms/replica")
	if b.N == 1 {
		b.ReportMetric(msPer(parts[0]-startCPU, replicas), "scale-ms/replica")
		b.ReportMetric(msPer(parts[1]-parts[0], replicas), "rollout-ms/replica")
		b.ReportMetric(msPer(parts[2]-parts[1], replicas), "delete-ms/replica")
	}
	b.ReportMetric(time.Since(start).Seconds()/float64(b.N), "s/round")
}

// cpuTime returns the CPU time used by this process on all cores.
func cpuTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func benchDeployment(image string, replicas int32) *appsv1.Deployment {
	labels := map[string]string{"app": "web"}
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "deploy-web"},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: image}}},
			},
		},
	}
}

func putObject(v *leadertest.RaftCluster, obj object.Object) {
	op, err := object.Put(obj, object.AnyVersion)
	if err != nil {
		v.B.Fatal(err)
	}
	v.Commit(&logv1.Txn{Ops: []*logv1.Op{op}})
}

// awaitDeployment waits until all Pods run image and want of them are ready.
func awaitDeployment(v *leadertest.RaftCluster, image string, want int32) {
	watch := v.Leader.Store().Changed(state.Selector{Kind: object.KindDeployment}, state.Selector{Kind: object.KindRevision})
	defer watch.Close()
	timeout := time.After(2 * time.Minute)
	for {
		row, ok := v.Leader.Store().Get(leadertest.DeploymentKey("web"))
		if !ok && image == "" && len(v.Leader.Store().List(object.KindPod, "", "")) == 0 {
			return
		}
		if ok && image != "" {
			d, err := object.Decode[appsv1.Deployment](row)
			if err != nil {
				v.B.Fatal(err)
			}
			s := d.Status
			if d.Spec.Template.Spec.Containers[0].Image == image && s.ObservedGeneration == d.Generation && len(s.Conditions) > 0 &&
				s.Replicas == want && s.UpdatedReplicas == want && s.AvailableReplicas == want {
				return
			}
		}
		select {
		case <-watch.C():
		case <-time.After(20 * time.Millisecond):
		case <-timeout:
			v.B.Fatalf("timed out waiting for %d Pods of %q: %v", want, image, podSummary(v))
		}
	}
}

// runPods simulates the nodes and the merging of their reports. Each node reports at most every
// 50ms, first that its Pods are being created and then that they are ready.
func runPods(v *leadertest.RaftCluster) {
	store := v.Leader.Store()
	ctx := v.B.Context()
	go func() {
		for batch, err := range store.Follow(ctx, store.Index(), store.StoreID(), []state.Selector{{Kind: object.KindPod}}) {
			if err != nil || ctx.Err() != nil {
				return
			}
			byNode := map[string][]*state.Row{}
			for _, row := range batch.Puts {
				for _, index := range row.Index {
					if node, ok := strings.CutPrefix(index, object.NodeIndex("")); ok && node != "" {
						byNode[node] = append(byNode[node], row)
					}
				}
			}
			var wg sync.WaitGroup
			for _, rows := range byNode {
				wg.Go(func() { reportPods(v, rows) })
			}
			wg.Wait()
			time.Sleep(50 * time.Millisecond)
		}
	}()
}

// reportPods commits the next status of the Pods, retrying on conflict.
func reportPods(v *leadertest.RaftCluster, rows []*state.Row) {
	for v.B.Context().Err() == nil {
		txn := statusTxn(v, rows)
		if len(txn.GetOps()) == 0 {
			return
		}
		if _, err := v.Leader.Commit(v.B.Context(), txn); err == nil {
			return
		}
	}
}

func statusTxn(v *leadertest.RaftCluster, rows []*state.Row) *logv1.Txn {
	txn := &logv1.Txn{}
	for _, old := range rows {
		row, ok := v.Leader.Store().Get(old.Key)
		if !ok {
			continue
		}
		p, err := object.Decode[corev1.Pod](row)
		if err != nil {
			v.B.Error(err)
			continue
		}
		switch {
		case p.DeletionTimestamp != nil:
			txn.Ops = append(txn.Ops, object.Delete(row.Key, object.AnyVersion))
			continue
		case len(p.Status.ContainerStatuses) == 0:
			p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ContainerCreating"}}}}
		case p.Status.Phase != corev1.PodRunning:
			p.Status.Phase = corev1.PodRunning
			p.Status.ContainerStatuses[0] = corev1.ContainerStatus{Name: "main", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
			p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: controller.Stamp(time.Now())})
		default:
			continue
		}
		op, err := object.Put(p, row.Version)
		if err != nil {
			v.B.Error(err)
			continue
		}
		txn.Ops = append(txn.Ops, op)
	}
	return txn
}

func podSummary(v *leadertest.RaftCluster) map[string]int {
	out := map[string]int{}
	for _, row := range v.Leader.Store().List(object.KindPod, "", "") {
		p, err := object.Decode[corev1.Pod](row)
		if err != nil {
			v.B.Fatal(err)
		}
		out[fmt.Sprintf("%s, scheduled: %t, terminating: %t", p.Status.Phase, p.Spec.NodeName != "", p.DeletionTimestamp != nil)]++
	}
	return out
}
