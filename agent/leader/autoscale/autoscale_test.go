package autoscale_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A load is a fake Sampler. Each app's CPU load is shared by its ready Pods, and each Pod may use
// extra CPU of its own.
type load struct {
	*leadertest.World

	mu          sync.Mutex
	cores       map[string]float64 // by app
	ownCPU      func(p *corev1.Pod, age time.Duration) float64
	memory      map[string]int64 // bytes per Pod, by app
	files       int64            // additional page cache, in bytes
	silent      map[string]bool  // node names and Pod UIDs that report nothing
	used        map[string]time.Duration
	lastSampled map[string]time.Time

	arrivals map[string]float64 // connections per second by node; a missing node runs an older build
	open     int64              // connections on each node

	held map[string]map[string]int64 // open connections by node and address; a missing node runs an older build
}

func (l *load) set(app string, cores float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cores[app] = cores
}

func (l *load) silence(name string, silent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.silent[name] = silent
}

func isReady(p *corev1.Pod) bool {
	return p.DeletionTimestamp == nil && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// Samples returns the usage of a node's Pods since they were first sampled.
func (l *load) Samples(_ context.Context, node string, uids []string) ([]*skeinv1.ContainerSample, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.silent[node] {
		return nil, errors.New("no answer")
	}
	ready := map[string]int{}
	all := l.Pods()
	for _, p := range all {
		if isReady(p) {
			ready[p.Labels["app"]]++
		}
	}
	var out []*skeinv1.ContainerSample
	for _, p := range all {
		uid := string(p.UID)
		if p.Spec.NodeName != node || !slices.Contains(uids, uid) || l.silent[uid] {
			continue
		}
		now := time.Now()
		cores := 0.0
		if isReady(p) {
			cores = l.cores[p.Labels["app"]] / float64(ready[p.Labels["app"]])
		}
		if l.ownCPU != nil {
			cores += l.ownCPU(p, now.Sub(p.CreationTimestamp.Time))
		}
		if last, known := l.lastSampled[uid]; known {
			l.used[uid] += time.Duration(cores * float64(now.Sub(last)))
		}
		l.lastSampled[uid] = now
		held := l.memory[p.Labels["app"]]
		out = append(out, &skeinv1.ContainerSample{
			PodUid: uid, Container: "main", CpuNs: l.used[uid].Nanoseconds(), UnreclaimedBytes: held, WorkingSetBytes: held + l.files,
		})
	}
	return out, nil
}

// underLoad runs a test in a World with a fake Sampler.
func underLoad(t *testing.T, names []string, test func(*load)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := leadertest.New(t, names[0])
		l := &load{
			World: w, cores: map[string]float64{}, memory: map[string]int64{}, silent: map[string]bool{}, used: map[string]time.Duration{}, lastSampled: map[string]time.Time{},
		}
		w.Configure(func(cfg *leader.Config) { cfg.Sampler = l })
		for _, name := range names {
			w.Join(name)
		}
		w.StartLeader()
		w.Settle()
		test(l)
		w.Close()
	})
}

// autoscale creates an autoscaler that targets 50% CPU utilization for a Deployment.
func (l *load) autoscale(name, target string, minReplicas, maxReplicas int32, change ...func(*autoscalingv2.HorizontalPodAutoscaler)) {
	l.T.Helper()
	percent := int32(50)
	a := &autoscalingv2.HorizontalPodAutoscaler{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("hpa-" + name), Generation: 1, CreationTimestamp: metav1.Now()},
		Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
			ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: object.KindDeployment, Name: target},
			MinReplicas:    &minReplicas, MaxReplicas: maxReplicas,
			Metrics: []autoscalingv2.MetricSpec{{Type: autoscalingv2.ResourceMetricSourceType, Resource: &autoscalingv2.ResourceMetricSource{
				Name: corev1.ResourceCPU, Target: autoscalingv2.MetricTarget{Type: autoscalingv2.UtilizationMetricType, AverageUtilization: &percent},
			}}},
		},
	}
	for _, c := range change {
		c(a)
	}
	l.Put(a)
}

func (l *load) autoscaler(name string) *autoscalingv2.HorizontalPodAutoscaler {
	l.T.Helper()
	row, ok := l.Store.Get(state.Key{Kind: object.KindHorizontalPodAutoscaler, Namespace: "default", Name: name})
	if !ok {
		l.T.Fatalf("autoscaler %s not found", name)
	}
	return leadertest.Decode[autoscalingv2.HorizontalPodAutoscaler](l.World, row)
}

func (l *load) condition(name string, t autoscalingv2.HorizontalPodAutoscalerConditionType) string {
	l.T.Helper()
	for _, c := range l.autoscaler(name).Status.Conditions {
		if c.Type == t {
			return fmt.Sprintf("%s %s: %s", c.Status, c.Reason, c.Message)
		}
	}
	return ""
}

// replicas returns the replica counts that a Deployment goes through during d, starting with the
// current one.
func (l *load) replicas(name string, d time.Duration) []int32 {
	l.T.Helper()
	got := []int32{*l.Deployment(name).Spec.Replicas}
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		if n := *l.Deployment(name).Spec.Replicas; n != got[len(got)-1] {
			got = append(got, n)
		}
	}
	return got
}

func (l *load) wantReplicas(name string, d time.Duration, want ...int32) {
	l.T.Helper()
	if got := l.replicas(name, d); !slices.Equal(got, want) {
		l.T.Errorf("over %s, the replica counts of %s were %v, want %v\n%s", d, name, got, want, l.condition(name, autoscalingv2.AbleToScale))
	}
}

func TestReplicasFollowLoad(t *testing.T) {
	underLoad(t, []string{"n1", "n2", "n3"}, func(l *load) {
		l.Deploy("web", 1, "web:1", leadertest.Requests("200m", "1Gi"))
		l.autoscale("web", "web", 1, 10)
		l.Settle()
		l.set("web", 0.58)
		l.wantReplicas("web", 8*time.Second, 1, 6)
		l.WantComplete("web", 6)
		l.set("web", 0.1)
		l.wantReplicas("web", 50*time.Second, 6)
		if got := l.replicas("web", time.Minute); got[len(got)-1] != 1 || !slices.IsSortedFunc(got, func(a, b int32) int { return int(b - a) }) {
			t.Errorf("got replicas %v, want a decreasing sequence that ends at 1", got)
		}
		last := l.autoscaler("web")
		if d := autoscaling.Decisions(last); len(d) < 2 || d[0].To != 6 || !strings.HasPrefix(d[0].Why, "cpu: 290% per Pod (target 50%), needs 5.8 Pods") || d[len(d)-1].To != 1 {
			t.Errorf("recorded decisions = %+v, want them to start with the scale-up and its reason", d)
		}
		if last.Status.CurrentReplicas != 1 || last.Status.LastScaleTime == nil {
			t.Errorf("status = %+v, want 1 current replica and a last scale time", last.Status)
		}
		l.set("web", 0)
		l.wantReplicas("web", 5*time.Minute, 1)
	})
}

// A container may use a whole core while it starts, which must not count as load.
func TestStartupCPUIgnored(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*appsv1.Deployment){"probed": func(*appsv1.Deployment) {}, "unprobed": leadertest.NoProbe} {
		t.Run(name, func(t *testing.T) {
			underLoad(t, []string{"n1", "n2", "n3"}, func(l *load) {
				start := 30 * time.Second
				if name == "probed" {
					start = 100 * time.Millisecond // the Pod is ready by then
				}
				l.ownCPU = func(_ *corev1.Pod, age time.Duration) float64 {
					if age <= start {
						return 1
					}
					return 0.001
				}
				l.Deploy("web", 1, "web:1", leadertest.Requests("100m", "1Gi"), change)
				l.autoscale("web", "web", 1, 10)
				l.wantReplicas("web", 2*time.Minute, 1)
				l.Deploy("web", 2, "web:1", leadertest.Requests("100m", "1Gi"), change)
				l.wantReplicas("web", 30*time.Second, 2)
			})
		})
	}
}

// A Deployment's selector may also match the Pods of another Deployment.
func TestOnlyOwnedPodsCount(t *testing.T) {
	underLoad(t, []string{"n1", "n2"}, func(l *load) {
		l.Deploy("web", 2, "web:1", leadertest.Requests("100m", "1Gi"))
		l.Deploy("worker", 3, "worker:1", leadertest.Requests("100m", "1Gi"), func(d *appsv1.Deployment) {
			d.Spec.Template.Labels["role"] = "worker"
			d.Spec.Template.Labels["app"] = "web"
			d.Spec.Selector.MatchLabels = map[string]string{"app": "web"}
		})
		l.ownCPU = func(p *corev1.Pod, _ time.Duration) float64 {
			if p.Labels["role"] == "worker" {
				return 1
			}
			return 0.05
		}
		l.autoscale("web", "web", 1, 10)
		l.wantReplicas("web", 3*time.Minute, 2)
	})
}

// Surge Pods use memory too, which must not cause a scale-up.
func TestSurgePodsIgnored(t *testing.T) {
	leadertest.SkipIfShort(t)
	underLoad(t, []string{"n1", "n2", "n3"}, func(l *load) {
		slow := func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 20 }
		l.memory["web"] = 95 << 20
		l.Deploy("web", 8, "web:1", leadertest.Requests("100m", "100Mi"), slow)
		percent := int32(100)
		l.autoscale("web", "web", 1, 50, func(a *autoscalingv2.HorizontalPodAutoscaler) {
			a.Spec.Metrics[0].Resource.Name = corev1.ResourceMemory
			a.Spec.Metrics[0].Resource.Target.AverageUtilization = &percent
		})
		l.Settle()
		for i := range 5 {
			l.Deploy("web", 8, fmt.Sprint("web:", i+2), leadertest.Requests("100m", "100Mi"), slow)
			l.wantReplicas("web", 3*time.Minute, 8)
			l.WantComplete("web", 8)
		}
	})
}

// Page cache from repeatedly read files does not count as memory usage.
func TestPageCacheIgnored(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.memory["web"] = 50 << 20
		l.files = 2 << 30
		l.Deploy("web", 1, "web:1", leadertest.Requests("100m", "256Mi"))
		l.autoscale("web", "web", 1, 10, func(a *autoscalingv2.HorizontalPodAutoscaler) {
			a.Spec.Metrics[0].Resource.Name = corev1.ResourceMemory
		})
		l.wantReplicas("web", 2*time.Minute, 1)
	})
}

func TestUnknownIsNotZero(t *testing.T) {
	underLoad(t, []string{"n1", "n2"}, func(l *load) {
		l.Deploy("web", 6, "web:1", leadertest.Requests("200m", "1Gi"))
		l.autoscale("web", "web", 1, 10)
		l.set("web", 0.6)
		l.wantReplicas("web", 20*time.Second, 6)
		l.silence("n2", true)
		l.wantReplicas("web", 2*time.Minute, 6)
		if got := l.condition("web", autoscalingv2.AbleToScale); !strings.Contains(got, "no metrics from 3 Pods; no response from n2") {
			t.Errorf("AbleToScale is %q, want it to name the node and the Pods", got)
		}
		l.set("web", 2) // the other node's metrics are enough to scale up
		l.wantReplicas("web", 10*time.Second, 6, 10)
		l.silence("n1", true)
		l.set("web", 0)
		l.wantReplicas("web", 2*time.Minute, 10)
		if got := l.condition("web", autoscalingv2.ScalingActive); !strings.HasPrefix(got, "False FailedGetMetrics: ") {
			t.Errorf("without metrics, ScalingActive is %q, want False with FailedGetMetrics", got)
		}
		l.silence("n1", false)
		l.silence("n2", false)
		l.wantReplicas("web", 2*time.Minute, 10, 1)
	})
}

func TestMissingPodMetricsBlockScaleDown(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.Deploy("web", 3, "web:1", leadertest.Requests("200m", "1Gi"))
		l.Settle()
		l.silence(string(l.Pods()[0].UID), true)
		l.autoscale("web", "web", 1, 10)
		l.wantReplicas("web", 3*time.Minute, 3)
		if got := l.condition("web", autoscalingv2.AbleToScale); !strings.Contains(got, "no metrics from 1 Pod") {
			t.Errorf("AbleToScale is %q, want it to report the missing metrics", got)
		}
	})
}

func TestMissingTarget(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.autoscale("web", "web", 2, 10)
		l.Settle()
		if got, want := l.condition("web", autoscalingv2.AbleToScale), "False FailedGetScale: deployment web not found"; got != want {
			t.Errorf("AbleToScale is %q, want %q", got, want)
		}
		l.Deploy("web", 1, "web:1")
		l.wantReplicas("web", 10*time.Second, 1, 2)
	})
}

func TestSecondAutoscalerDisabled(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.Deploy("web", 1, "web:1")
		l.autoscale("b", "web", 3, 3)
		l.Settle()
		l.autoscale("a", "web", 5, 5)
		l.wantReplicas("web", time.Minute, 3)
		if got := l.condition("a", autoscalingv2.AbleToScale); !strings.Contains(got, "also scaled by horizontalpodautoscaler/b") {
			t.Errorf("AbleToScale of the second autoscaler is %q, want it to name the first", got)
		}
		l.Delete(state.Key{Kind: object.KindHorizontalPodAutoscaler, Namespace: "default", Name: "b"})
		l.wantReplicas("web", 10*time.Second, 3, 5)
	})
}

func TestScalingContinuesAfterLeaderChange(t *testing.T) {
	underLoad(t, []string{"n1", "n2"}, func(l *load) {
		l.Deploy("web", 2, "web:1", leadertest.Requests("200m", "1Gi"))
		l.autoscale("web", "web", 1, 10)
		l.Settle()
		l.set("web", 0.78)
		time.Sleep(2 * time.Second)
		l.StopLeader() // before the leader decides to scale
		l.StartLeader()
		l.wantReplicas("web", 12*time.Second, 2, 8)
		l.set("web", 0.1)
		time.Sleep(40 * time.Second)
		l.StopLeader()
		l.StartLeader()
		l.wantReplicas("web", 55*time.Second, 8) // the new leader waits for a full window
		l.wantReplicas("web", 20*time.Second, 8, 1)
	})
}

func TestZeroReplicasDisablesScaling(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.Deploy("web", 0, "web:1")
		l.autoscale("web", "web", 2, 10)
		l.wantReplicas("web", time.Minute, 0)
		if got := l.condition("web", autoscalingv2.ScalingActive); !strings.Contains(got, "False ScalingDisabled: disabled since ") {
			t.Errorf("ScalingActive is %q, want False with ScalingDisabled", got)
		}
		l.Deploy("web", 1, "web:1")
		l.wantReplicas("web", 10*time.Second, 1, 2)
	})
}

// Unschedulable Pods carry no load and must not cause further scale-ups.
func TestReplicasConvergeWithoutCapacity(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) { // 4 cores
		l.Deploy("web", 2, "web:1", leadertest.Requests("1", "1Gi"))
		l.autoscale("web", "web", 1, 20)
		l.Settle()
		l.set("web", 3.8)
		l.wantReplicas("web", 10*time.Second, 2, 8)
		l.wantReplicas("web", 10*time.Minute, 8)
		if got := l.Deployment("web").Status.ReadyReplicas; got != 4 {
			t.Errorf("%d Pods are ready, want 4", got)
		}
	})
}

func TestAutoscalerLimitsWrites(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.Deploy("web", 2, "web:1", leadertest.Requests("200m", "1Gi"))
		l.autoscale("web", "web", 2, 10)
		l.Settle()
		l.Settle()
		n := 0
		before := len(l.Transactions())
		for range 300 {
			n++
			l.set("web", 0.12+0.02*float64(n%3))
			time.Sleep(2 * time.Second)
		}
		if got := len(l.Transactions()) - before; got > 45 {
			t.Errorf("got %d transactions in ten minutes of nearly constant load, want at most 45", got)
		}
	})
}

// A busy Pod can protect itself with the deletion cost annotation.
func TestScaleDownHonorsDeletionCost(t *testing.T) {
	underLoad(t, []string{"n1", "n2", "n3"}, func(l *load) {
		l.Deploy("web", 3, "web:1", leadertest.Requests("200m", "1Gi"))
		l.set("web", 0.3)
		l.Settle()
		busy := l.Pods()[1]
		if busy.Annotations == nil {
			busy.Annotations = map[string]string{}
		}
		busy.Annotations[corev1.PodDeletionCost] = "100"
		l.Put(busy)
		l.autoscale("web", "web", 1, 10)
		l.set("web", 0.01)
		l.wantReplicas("web", 2*time.Minute, 3, 1)
		if left := l.Pods(); len(left) != 1 || left[0].Name != busy.Name {
			t.Errorf("got %d Pods, starting with %s, want only %s", len(left), left[0].Name, busy.Name)
		}
	})
}
