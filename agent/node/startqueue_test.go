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

	"github.com/skein-dev/skein/internal/imagepull"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// mass is a node that starts two Pods at once, each of which takes a second.
func mass(t *testing.T, pods int, start func(container.Spec) time.Duration) (w *world, stop func()) {
	w = newWorld(t, func(spec container.Spec) containertest.Process {
		return containertest.Process{StartTime: start(spec), Runs: containertest.Forever}
	})
	n := w.newNode()
	n.turns = newStartQueue(2, n.wake)
	stop = w.runNode(n)
	for i := range pods {
		w.putObject(newPod(fmt.Sprint(i)))
	}
	return w, stop
}

func aSecond(container.Spec) time.Duration { return time.Second }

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

func TestNothingIsMadeOfAPodBeforeItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, stop := mass(t, 10, aSecond)
		defer stop()
		pass(500 * time.Millisecond)
		for second := range 5 {
			if got, want := len(w.sandboxes()), 2*(second+1); got != want {
				t.Errorf("after %d.5 s there are %d sandboxes, want %d", second, got, want)
			}
			pass(time.Second)
		}
		for i := range 10 {
			if s := w.get(fmt.Sprint(i)).Status; s.Phase != corev1.PodRunning {
				t.Errorf("after 5.5 s Pod %d is %s", i, s.Phase)
			}
		}
	})
}

func TestAPodThatWaitsForItsTurnCanBeDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, stop := mass(t, 4, aSecond)
		defer stop()
		pass(500 * time.Millisecond)
		waits := ""
		for i := range 4 {
			if name := fmt.Sprint(i); len(w.running(name)) == 0 && waits == "" {
				if list := w.sandboxes(); list[0] != name && list[1] != name {
					waits = name
				}
			}
		}
		w.delete(waits, 30)
		pass(100 * time.Millisecond)
		if w.get(waits) != nil {
			t.Errorf("Pod %s is still there, of which nothing was made", waits)
		}
		pass(2 * time.Second)
		if got := len(w.sandboxes()); got != 3 {
			t.Errorf("%d of the others have a sandbox, want 3", got)
		}
	})
}

func TestAPodWithAHigherPriorityHasItsTurnFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, stop := mass(t, 10, aSecond)
		defer stop()
		pass(500 * time.Millisecond)
		priority := int32(1000)
		w.putObject(newPod("urgent", func(p *corev1.Pod) { p.Spec.Priority = &priority }))
		pass(2 * time.Second)
		if len(w.running("urgent")) == 0 {
			t.Error("it waits behind others")
		}
	})
}

func TestAStartThatHangsKeepsNobodyFromStarting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, stop := mass(t, 2, func(spec container.Spec) time.Duration {
			if spec.ID.Pod == "uid-last" {
				return time.Second
			}
			return time.Hour
		})
		defer stop()
		pass(time.Second)
		w.putObject(newPod("last"))
		pass(startTurnTimeout + 2*time.Second)
		if len(w.running("last")) == 0 {
			t.Error("it waits for others whose start hangs")
		}
	})
}

// preparing counts how often sandboxes are prepared.
type preparing struct {
	container.Driver
	times atomic.Int64
}

func (p *preparing) Prepare(ctx context.Context, s container.Sandbox) error {
	p.times.Add(1)
	return p.Driver.Prepare(ctx, s)
}

func TestASandboxIsPreparedAgainWhenSomethingOfItWasTakenAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		driver := &preparing{Driver: w.driver}
		n := w.newNode(func(c *Config) { c.Driver = driver })
		defer w.runNode(n)()
		w.putObject(newPod("a"))
		pass(time.Second)
		for i := range 3 { // has it looked at again
			pod := w.get("a")
			pod.Annotations = map[string]string{"look": fmt.Sprint(i)}
			w.putObject(pod)
			pass(time.Second)
		}
		if got := driver.times.Load(); got != 1 {
			t.Errorf("it was prepared %d times, want once", got)
		}
		n.Wake("uid-a")
		pass(time.Second)
		if got := driver.times.Load(); got != 2 {
			t.Errorf("after something was taken away it was prepared %d times, want twice", got)
		}
	})
}

func TestAPodThatStartsAtOnceSaysSoAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.ensure = func(ask imagepull.Request) error {
			if ask.Reference == "slow" {
				time.Sleep(10 * time.Second)
			}
			return nil
		}
		defer w.run()()
		w.putObject(newPod("fast"))
		w.putObject(newPod("slow", func(p *corev1.Pod) { p.Spec.Containers[0].Image = "slow" }))
		pass(2 * time.Second)
		if s := w.get("slow").Status; len(s.ContainerStatuses) != 1 || s.ContainerStatuses[0].State.Waiting == nil {
			t.Errorf("a Pod that waits for its image for 2 s says %+v", s)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		var said []corev1.PodPhase
		for _, r := range w.reports {
			for _, p := range r.GetPods() {
				var s corev1.PodStatus
				if err := json.Unmarshal(p.GetStatus(), &s); err != nil {
					t.Fatal(err)
				}
				if p.GetName() == "fast" {
					said = append(said, s.Phase)
				}
			}
		}
		if !slices.Equal(said, []corev1.PodPhase{corev1.PodRunning}) {
			t.Errorf("a Pod that starts at once says %q, want that it runs, once", said)
		}
	})
}
