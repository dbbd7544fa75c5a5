package workload_test

import (
	"context"
	"maps"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// A stopFirst is a workload named "web" whose Pods stop before their successors start.
type stopFirst struct {
	kind string
	pods int
	put  func(w *leadertest.World, image string)
}

func deployment(replicas int32, change ...func(*appsv1.Deployment)) stopFirst {
	return stopFirst{object.KindDeployment, int(replicas), func(w *leadertest.World, image string) { w.Deploy("web", replicas, image, change...) }}
}

func hostPort(d *appsv1.Deployment) {
	d.Spec.Template.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 8080}}
}

// forEachStopFirst runs test once the workload's Pods run web:v1.
func forEachStopFirst(t *testing.T, test func(*leadertest.World, stopFirst)) {
	t.Helper()
	for name, c := range map[string]stopFirst{
		"Recreate":    deployment(2, leadertest.Recreate),
		"no surge":    deployment(2, leadertest.Rolling(0, 1)),
		"exclusive":   deployment(1, leadertest.Exclusive),
		"host port":   deployment(3, leadertest.Rolling(1, 0), hostPort),
		"StatefulSet": {object.KindStatefulSet, 2, func(w *leadertest.World, image string) { w.PutStatefulSet("web", 2, image) }},
		"DaemonSet":   {object.KindDaemonSet, 3, func(w *leadertest.World, image string) { w.PutDaemonSet("web", image) }},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				c.put(w, "web:v1")
				w.Advance(5 * time.Second)
				test(w, c)
			})
		})
	}
}

// serving returns the UIDs of the ready Pods that run image and are not stopping.
func serving(w *leadertest.World, image string) map[string]bool {
	out := map[string]bool{}
	for _, p := range w.Pods() {
		if p.DeletionTimestamp == nil && core.PodReady(p) && p.Spec.Containers[0].Image == image {
			out[string(p.UID)] = true
		}
	}
	return out
}

func wantServing(w *leadertest.World, image string, want int) {
	w.T.Helper()
	if got := len(serving(w, image)); got != want {
		w.T.Errorf("%d Pods serve %s, want %d", got, image, want)
	}
}

// problems returns what "skein status" reports about the workload.
func (c stopFirst) problems(w *leadertest.World) string {
	obj, err := object.DecodeAny(leadertest.MustGet(w, state.Key{Kind: c.kind, Namespace: "default", Name: "web"}))
	if err != nil {
		w.T.Fatal(err)
	}
	return strings.Join(object.KindOf(obj).Health(obj, w.Pods).Problems, "\n")
}

func TestOldPodsRunUntilImageIsPulled(t *testing.T) {
	t.Parallel()
	forEachStopFirst(t, func(w *leadertest.World, c stopFirst) {
		c.put(w, "web:slow")
		w.Sleep(leadertest.SlowPull / 2)
		w.StopLeader()
		w.StartLeader()
		w.Sleep(leadertest.SlowPull/2 - time.Second)
		wantServing(w, "web:v1", c.pods)
		w.Advance(3 * leadertest.SlowPull)
		wantServing(w, "web:slow", c.pods)
	})
}

func TestFailedPullKeepsOldPods(t *testing.T) {
	t.Parallel()
	forEachStopFirst(t, func(w *leadertest.World, c stopFirst) {
		before := serving(w, "web:v1")
		for _, step := range [][2]string{{"web:away", "connection refused"}, {"web:missing", "image or tag not found"}} {
			c.put(w, step[0])
			w.Advance(20 * time.Second)
			if !maps.Equal(serving(w, "web:v1"), before) {
				w.T.Errorf("%s: an old Pod was stopped", step[0])
			}
			if got := c.problems(w); !strings.Contains(got, step[1]) {
				w.T.Errorf("%s: problems = %q, want them to contain %q", step[0], got, step[1])
			}
		}
		if got := c.problems(w); !strings.Contains(got, "rolled back") {
			w.T.Errorf("problems = %q, want a rollback after the image was rejected", got)
		}
		if pod, _ := core.PendingPull(w.Pods()); pod != nil {
			w.T.Errorf("the node of pod %s is still asked for the rejected image", pod.Name)
		}
		c.put(w, "web:v2")
		w.Advance(20 * time.Second)
		wantServing(w, "web:v2", c.pods)
	})
}

// mirror is a webhook that replaces an unreachable registry.
type mirror struct{}

func (mirror) MatchesCreate(object.Object) bool { return true }

func (mirror) MutatesCreate(object.Object) bool { return true }

func (mirror) AdmitCreate(_ context.Context, _ user.Info, obj object.Object) (object.Object, error) {
	p := obj.(*corev1.Pod).DeepCopy()
	p.Spec.Containers[0].Image = "web:mirrored"
	return p, nil
}

func TestFailedPullDoesNotBlockRewrittenImage(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1", leadertest.Recreate)
		w.Settle()
		w.StopLeader()
		w.Configure(func(c *leader.Config) { c.Admitter = mirror{} })
		w.StartLeader()
		w.Deploy("web", 1, "web:away")
		w.Advance(10 * time.Second)
		wantServing(w, "web:mirrored", 1)
	})
}

func TestPendingPullDoesNotBlockOtherChanges(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Recreate)
		w.Settle()
		w.Deploy("web", 3, "web:away")
		w.Settle()
		w.Deploy("web", 1, "web:away")
		w.Settle()
		wantServing(w, "web:v1", 1)

		w.Advance(11 * time.Minute)
		wantServing(w, "web:v1", 1)
		w.WantProgress("after the deadline", object.ReasonRolledBack, "no progress for 10m", "connection refused")

		w.Deploy("web", 1, "web:slow")
		w.Settle()
		w.Drain(w.OnlyPod().Spec.NodeName, time.Minute, false)
		w.Advance(10 * time.Second)
		wantServing(w, "web:slow", 1)
	})
}

func TestOnlyPodIsReplacedWhereImageWasPulled(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1", leadertest.Recreate)
		w.Settle()
		node := w.OnlyPod().Spec.NodeName
		w.Deploy("other", 1, "other:v1", onNode(node), leadertest.Requests("2", "4Gi")) // makes the other nodes more attractive
		w.Settle()
		w.Deploy("web", 1, "web:v2")
		w.Settle()
		wantServing(w, "web:v2", 1)
		if got := w.AppPodsByNode("web"); got[node] != 1 {
			t.Errorf("Pods by node = %v, want one on %s", got, node)
		}
	})
}
