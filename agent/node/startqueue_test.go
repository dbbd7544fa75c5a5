package node

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// startPods runs a node with two start slots and assigns the given number of Pods to the node.
// start returns how long each container takes to start.
func startPods(t *testing.T, pods int, start func(container.Spec) time.Duration) (w *world, stop func()) {
	w = newWorld(t, func(spec container.Spec) containertest.Process {
		return containertest.Process{StartTime: start(spec), Runs: containertest.Forever}
	})
	n := w.newNode()
	n.startQueue = newStartQueue(2, n.wake)
	stop = w.runNode(n)
	for i := range pods {
		w.putObject(newPod(fmt.Sprint(i)))
	}
	return w, stop
}

func oneSecond(container.Spec) time.Duration { return time.Second }

func (w *world) sandboxes() (names []string) {
	w.t.Helper()
	list, err := w.driver.Sandboxes(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	for _, s := range list {
		names = append(names, s.Name)
	}
	return names
}

func TestQueuedPodHasNoSandbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, stop := startPods(t, 10, oneSecond)
		defer stop()
		advance(500 * time.Millisecond)
		for second := range 5 {
			if got, want := len(w.sandboxes()), 2*(second+1); got != want {
				t.Errorf("after %d.5s: got %d sandboxes, want %d", second, got, want)
			}
			advance(time.Second)
		}
		for i := range 10 {
			if s := w.get(fmt.Sprint(i)).Status; s.Phase != corev1.PodRunning {
				t.Errorf("after 5.5s: Pod %d is %s, want Running", i, s.Phase)
			}
		}
	})
}

func TestDeleteQueuedPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, stop := startPods(t, 4, oneSecond)
		defer stop()
		advance(500 * time.Millisecond)
		queued := ""
		for i := range 4 {
			if name := fmt.Sprint(i); len(w.running(name)) == 0 && queued == "" {
				if list := w.sandboxes(); list[0] != name && list[1] != name {
					queued = name
				}
			}
		}
		w.delete(queued, 30)
		advance(100 * time.Millisecond)
		if w.get(queued) != nil {
			t.Errorf("queued Pod %s was not deleted", queued)
		}
		advance(2 * time.Second)
		if got := len(w.sandboxes()); got != 3 {
			t.Errorf("got %d sandboxes for the other Pods, want 3", got)
		}
	})
}

func TestStartQueuePriority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, stop := startPods(t, 10, oneSecond)
		defer stop()
		advance(500 * time.Millisecond)
		priority := int32(1000)
		w.putObject(newPod("urgent", func(p *corev1.Pod) { p.Spec.Priority = &priority }))
		advance(2 * time.Second)
		if len(w.running("urgent")) == 0 {
			t.Error("the high-priority Pod is queued behind the others")
		}
	})
}

func TestHangingStartReleasesSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, stop := startPods(t, 2, func(spec container.Spec) time.Duration {
			if spec.ID.Pod == "uid-last" {
				return time.Second
			}
			return time.Hour
		})
		defer stop()
		advance(time.Second)
		w.putObject(newPod("last"))
		advance(startSlotTimeout + 2*time.Second)
		if len(w.running("last")) == 0 {
			t.Error("the Pod is blocked by starts that hang")
		}
	})
}

// prepareCounter counts calls to Prepare.
type prepareCounter struct {
	container.Driver
	calls atomic.Int64
}

func (p *prepareCounter) Prepare(ctx context.Context, s container.Sandbox) error {
	p.calls.Add(1)
	return p.Driver.Prepare(ctx, s)
}

func TestWakePreparesSandboxAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		driver := &prepareCounter{Driver: w.driver}
		n := w.newNode(func(c *Config) { c.Driver = driver })
		defer w.runNode(n)()
		w.putObject(newPod("a"))
		advance(time.Second)
		for i := range 3 { // trigger syncs
			pod := w.get("a")
			pod.Annotations = map[string]string{"look": fmt.Sprint(i)}
			w.putObject(pod)
			advance(time.Second)
		}
		if got := driver.calls.Load(); got != 1 {
			t.Errorf("Prepare was called %d times, want 1", got)
		}
		n.Wake("uid-a")
		advance(time.Second)
		if got := driver.calls.Load(); got != 2 {
			t.Errorf("after Wake: Prepare was called %d times, want 2", got)
		}
	})
}

func TestFastStartReportsOneStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.ensure = func(req imagepull.Request) error {
			if req.Reference == "slow" {
				time.Sleep(10 * time.Second)
			}
			return nil
		}
		defer w.run()()
		w.putObject(newPod("fast"))
		w.putObject(newPod("slow", func(p *corev1.Pod) { p.Spec.Containers[0].Image = "slow" }))
		advance(2 * time.Second)
		if s := w.get("slow").Status; len(s.ContainerStatuses) != 1 || s.ContainerStatuses[0].State.Waiting == nil {
			t.Errorf("status after 2s of pulling = %+v, want a waiting container", s)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		var phases []corev1.PodPhase
		for _, r := range w.reports {
			for _, p := range r.GetPods() {
				var s corev1.PodStatus
				if err := json.Unmarshal(p.GetStatus(), &s); err != nil {
					t.Fatal(err)
				}
				if p.GetName() == "fast" {
					phases = append(phases, s.Phase)
				}
			}
		}
		if !slices.Equal(phases, []corev1.PodPhase{corev1.PodRunning}) {
			t.Errorf("reported phases = %q, want only Running", phases)
		}
	})
}
