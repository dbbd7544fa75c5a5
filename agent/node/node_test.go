package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

func TestAssignedPodRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		w.putObject(newPod("a"))
		advance(time.Second)
		pod := w.get("a")
		if pod.Status.Phase != corev1.PodRunning || len(w.running("a")) != 1 {
			t.Fatalf("phase %q with %d running containers, want Running with 1", pod.Status.Phase, len(w.running("a")))
		}
		s := pod.Status.ContainerStatuses[0]
		if !s.Ready || s.RestartCount != 0 || s.ImageID != "sha256:web" {
			t.Errorf("status = %+v, want ready, no restarts, image sha256:web", s)
		}
	})
}

func TestRestartAdoptsContainers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		stop := w.run()
		w.putObject(newPod("a"))
		advance(time.Second)
		before := w.running("a")
		stop()
		defer w.run()()
		advance(time.Minute)
		if after := w.running("a"); len(after) != 1 || after[0].PID != before[0].PID || w.driver.Starts(after[0].ID) != 1 {
			t.Errorf("containers = %+v, want the original %+v", after, before)
		}
	})
}

func TestExitWhileAgentDownIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		stop := w.run()
		w.putObject(newPod("a", func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever }))
		advance(time.Second)
		stop()
		w.driver.Exit(container.ID{Pod: "uid-a", Name: "c"}, 7)
		defer w.run()()
		advance(time.Second)
		pod := w.get("a")
		if end := pod.Status.ContainerStatuses[0].State.Terminated; pod.Status.Phase != corev1.PodFailed || end == nil || end.ExitCode != 7 {
			t.Errorf("phase %q, state %+v; want failed with exit code 7", pod.Status.Phase, pod.Status.ContainerStatuses[0].State)
		}
	})
}

func TestUnsyncedStateStopsNoPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		stop := w.run()
		w.putObject(newPod("a"))
		advance(time.Second)
		stop()
		fresh := newWorld(t, containertest.RunForever) // its store is empty
		fresh.driver = w.driver
		fresh.synced = make(chan struct{})
		defer fresh.run()()
		advance(time.Hour)
		if len(w.running("a")) != 1 {
			t.Fatal("an agent that has not synced stopped a Pod")
		}
		close(fresh.synced) // the synced state is older than the container
		advance(time.Hour)
		if len(w.running("a")) != 1 {
			t.Fatal("a Pod was stopped because it is missing from state that is older than its container")
		}
		for fresh.store.Index() <= w.store.Index() {
			fresh.putObject(newPod("other", func(p *corev1.Pod) { p.Spec.NodeName = "n2" }))
		}
		advance(time.Minute)
		if len(w.running("a")) != 0 {
			t.Error("a Pod that is not in the store is still running")
		}
	})
}

func TestRestartWaitsForSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.synced = make(chan struct{})
		w.putObject(newPod("stays"))
		w.putObject(newPod("moved"))
		defer w.run()()
		advance(time.Second)
		if got := len(w.running("stays")) + len(w.running("moved")); got != 0 {
			t.Errorf("got %d running containers before the sync, want 0", got)
		}
		w.commit(object.Delete(state.Key{Kind: object.KindPod, Namespace: "default", Name: "moved"}, object.Version(w.get("moved"))))
		close(w.synced)
		advance(100 * time.Millisecond)
		if len(w.running("stays")) != 1 || len(w.running("moved")) != 0 {
			t.Errorf("running: %v and %v, want only the Pod that is still assigned", w.running("stays"), w.running("moved"))
		}
	})
}

func TestPodsStartAfterSyncTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.synced = make(chan struct{})
		w.putObject(newPod("a"))
		defer w.run()()
		advance(syncTimeout + 100*time.Millisecond)
		if got := len(w.running("a")); got != 1 {
			t.Errorf("got %d running containers after %v without a sync, want 1", got, syncTimeout)
		}
	})
}

func TestDeletePod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, TermTime: 3 * time.Second}
		})
		defer w.run()()
		w.putObject(newPod("a"))
		advance(time.Second)
		w.delete("a", 30)
		advance(2 * time.Second)
		if w.get("a") == nil || len(w.running("a")) != 1 {
			t.Fatal("the Pod did not get its grace period")
		}
		advance(2 * time.Second)
		if w.get("a") != nil || len(w.running("a")) != 0 {
			t.Error("the Pod was not deleted after it exited")
		}
	})
}

func TestGracePeriodIgnoresClockSkew(t *testing.T) {
	for _, skew := range []time.Duration{-time.Hour, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, func(container.Spec) containertest.Process {
				return containertest.Process{Runs: containertest.Forever, IgnoresSIGTERM: true}
			})
			w.clientSkew = skew
			defer w.run()()
			w.putObject(newPod("a"))
			advance(time.Second)
			w.delete("a", 30)
			advance(28 * time.Second)
			if len(w.running("a")) != 1 {
				t.Errorf("clock skew %s: the Pod did not get its 30s grace period", skew)
			}
			advance(5 * time.Second)
			if w.get("a") != nil || len(w.running("a")) != 0 {
				t.Errorf("clock skew %s: the Pod outlived its 30s grace period", skew)
			}
		})
	}
}

func TestClockSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: 100 * time.Millisecond, Code: 1}
		})
		defer w.run()()
		w.putObject(newPod("a"))
		advance(time.Second)
		w.clock.Store(-int64(time.Hour))
		advance(12 * time.Second)
		if s := w.get("a").Status.ContainerStatuses[0]; s.RestartCount != 2 {
			t.Errorf("got %d restarts, want 2", s.RestartCount)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		stop := w.run()
		w.putObject(newPod("a", func(p *corev1.Pod) {
			p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{
				InitialDelaySeconds: 10, ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"true"}}},
			}
		}))
		advance(time.Second)
		w.clock.Store(-int64(time.Hour))
		stop() // the next agent computes the container's age from the wall clock
		defer w.run()()
		advance(12 * time.Second)
		if !w.get("a").Status.ContainerStatuses[0].Ready {
			t.Error("the Pod is not ready 12s after the restart, with an initial delay of 10s")
		}
	})
}

func TestShortenGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, IgnoresSIGTERM: true}
		})
		defer w.run()()
		w.putObject(newPod("a"))
		advance(time.Second)
		w.delete("a", 600)
		advance(5 * time.Second)
		w.delete("a", 1)
		advance(5 * time.Second)
		if w.get("a") != nil || len(w.running("a")) != 0 {
			t.Error("the Pod is still running 4s after its grace period was shortened to 1s")
		}
	})
}

// slowDriver delays List and records the grace period of each container's first Stop.
type slowDriver struct {
	container.Driver
	delay  atomic.Int64 // nanoseconds
	graces sync.Map     // durations, by container name
}

func (d *slowDriver) List(ctx context.Context, pods ...string) ([]container.Status, error) {
	time.Sleep(time.Duration(d.delay.Load()))
	return d.Driver.List(ctx, pods...)
}

func (d *slowDriver) Stop(ctx context.Context, id container.ID, grace time.Duration) error {
	d.graces.LoadOrStore(id.Name, grace)
	return d.Driver.Stop(ctx, id, grace)
}

func TestGracePeriodStartsAtSignal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, IgnoresSIGTERM: true}
		})
		n := w.newNode()
		driver := &slowDriver{Driver: w.driver}
		n.cfg.Driver = driver
		defer w.runNode(n)()
		w.putObject(newPod("a", func(p *corev1.Pod) {
			p.Spec.InitContainers = []corev1.Container{{Name: "beside", Image: "beside:v1", RestartPolicy: new(corev1.ContainerRestartPolicyAlways)}}
		}))
		advance(time.Second)
		driver.delay.Store(int64(5 * time.Second)) // a hanging disk
		w.delete("a", 4)
		advance(6 * time.Second)
		w.delete("a", 4) // repeated after the original period would have expired
		advance(time.Minute)
		for name, want := range map[string]time.Duration{"c": 4 * time.Second, "beside": minGracePeriod} {
			if got, _ := driver.graces.Load(name); got != want {
				t.Errorf("container %s got a grace period of %v, want %v", name, got, want)
			}
		}
		if got := w.running("a"); len(got) != 0 {
			t.Errorf("%v still running after the grace period", got)
		}
	})
}

func TestCrashLoopBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: 100 * time.Millisecond, Code: 1}
		})
		defer w.run()()
		w.putObject(newPod("a"))
		for _, step := range []struct {
			after    time.Duration
			restarts int32
		}{{time.Second, 1}, {5 * time.Second, 1}, {6 * time.Second, 2}, {15 * time.Second, 2}, {10 * time.Second, 3}} {
			advance(step.after)
			s := w.get("a").Status.ContainerStatuses[0]
			if s.RestartCount != step.restarts {
				t.Fatalf("got %d restarts, want %d", s.RestartCount, step.restarts)
			}
			if s.State.Waiting == nil || s.State.Waiting.Reason != "CrashLoopBackOff" || s.LastTerminationState.Terminated.ExitCode != 1 {
				t.Errorf("state %+v, want CrashLoopBackOff after exit code 1", s.State)
			}
			wait := kubernetesBackoff.base << (step.restarts - 1)
			next := s.LastTerminationState.Terminated.FinishedAt.Add(wait)
			want := fmt.Sprintf("back-off %s, next restart at %s (exited %d times in a row)", wait, next.UTC().Format(time.RFC3339), step.restarts+1)
			if s.State.Waiting.Message != want {
				t.Errorf("message = %q, want %q", s.State.Waiting.Message, want)
			}
		}
	})
}

func TestImagePullFailureIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.pullErrs["web"] = &imagepull.Error{Reason: "ErrImagePull", Err: errors.New("image is not on any node")}
		defer w.run()()
		w.putObject(newPod("a"))
		advance(20 * time.Second)
		wait := w.get("a").Status.ContainerStatuses[0].State.Waiting
		if wait == nil || wait.Reason != "ImagePullBackOff" || !strings.Contains(wait.Message, "image is not on any node") {
			t.Fatalf("waiting state = %+v, want ImagePullBackOff with the cause", wait)
		}
		want := []string{"ErrImagePull", "ImagePullBackOff", "ImagePullBackOff", "ImagePullBackOff"} // at 0, 2, 6 and 14s
		if got := w.warnings(t); !slices.Equal(got, want) {
			t.Errorf("events = %q, want one per attempt: %q", got, want)
		}
		w.mu.Lock()
		delete(w.pullErrs, "web")
		w.mu.Unlock()
		advance(time.Minute)
		if len(w.running("a")) != 1 {
			t.Error("the Pod is not running although its image is available")
		}
	})
}

// warnings returns the reasons of the reported warning Events.
func (w *world) warnings(t *testing.T) (reasons []string) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, req := range w.reports {
		for _, body := range req.GetEvents() {
			var e corev1.Event
			if err := json.Unmarshal(body, &e); err != nil {
				t.Fatal(err)
			}
			if e.Type == corev1.EventTypeWarning {
				reasons = append(reasons, e.Reason)
			}
		}
	}
	return reasons
}

func TestRestartsWithoutLeaderAreReportedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		w.putObject(newPod("a"))
		advance(time.Second)
		w.setLeaderDown(true)
		w.driver.Exit(container.ID{Pod: "uid-a", Name: "c"}, 3)
		advance(10 * time.Minute)
		if len(w.running("a")) != 1 {
			t.Fatal("an exited container was not restarted without a leader")
		}
		w.setLeaderDown(false)
		advance(10 * time.Second)
		if got := w.get("a").Status.ContainerStatuses[0].RestartCount; got != 1 {
			t.Errorf("the new leader saw %d restarts, want 1", got)
		}
	})
}

func TestUnacknowledgedReadiness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		healthy := atomic.Bool{}
		healthy.Store(true)
		probe := func(context.Context, container.ExecSpec) (int, error) {
			if healthy.Load() {
				return 0, nil
			}
			return 1, nil
		}
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Exec: probe}
		})
		n := w.newNode()
		defer w.runNode(n)()
		check := func(when, want string) {
			t.Helper()
			ready, unready, _ := n.Unacknowledged()
			if got := fmt.Sprint(ready, unready); got != want {
				t.Errorf("%s: unacknowledged ready and unready Pods = %s, want %s", when, got, want)
			}
		}
		w.putObject(newPod("a", func(p *corev1.Pod) {
			p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{
				PeriodSeconds: 1, FailureThreshold: 1, ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"true"}}},
			}
		}))
		advance(5 * time.Second)
		check("with a leader", "[] []")
		w.setLeaderDown(true)
		_, _, changed := n.Unacknowledged()
		healthy.Store(false)
		advance(5 * time.Second)
		check("after a probe failed", "[] [uid-a]")
		select {
		case <-changed:
		default:
			t.Error("the changed channel was not closed")
		}
		healthy.Store(true)
		advance(5 * time.Second)
		check("after returning to the stored state", "[] []")
		healthy.Store(false)
		advance(5 * time.Second)
		w.setLeaderDown(false)
		advance(5 * time.Second)
		check("after a leader received the report", "[] []")
		w.setLeaderDown(true)
		healthy.Store(true)
		advance(5 * time.Second)
		check("after it recovered", "[uid-a] []")
	})
}

func TestFailedPodIsStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		w.putObject(newPod("a"))
		advance(time.Second)
		pod := w.get("a")
		pod.Status.Phase = corev1.PodFailed
		pod.Status.Reason = "NodeLost"
		w.putObject(pod)
		advance(time.Second)
		if len(w.running("a")) != 0 {
			t.Error("a Pod that the leader marked as failed is still running")
		}
	})
}

func TestOneEventPerStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, StartTime: 50 * time.Millisecond}
		})
		defer w.run()()
		const pods = 20
		for i := range pods {
			name := fmt.Sprint("p", i)
			w.putObject(newPod(name))
			advance(10 * time.Millisecond)
			w.putObject(newPod(name, func(p *corev1.Pod) { p.Labels = map[string]string{"changed": "while it starts"} }))
			advance(100 * time.Millisecond)
		}
		advance(time.Minute)
		w.mu.Lock()
		defer w.mu.Unlock()
		started := map[string]int{}
		for _, r := range w.reports {
			for _, body := range r.GetEvents() {
				var ev corev1.Event
				if err := json.Unmarshal(body, &ev); err != nil {
					t.Fatal(err)
				}
				if ev.Reason == "Started" {
					started[ev.InvolvedObject.Name]++
				}
			}
		}
		for i := range pods {
			if name := fmt.Sprint("p", i); started[name] != 1 {
				t.Errorf("Pod %s has %d Started events, want 1", name, started[name])
			}
		}
	})
}

func TestSamples(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(spec container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Usage: container.Usage{
				CPU: time.Duration(len(spec.ID.Pod)) * time.Second, Periods: 10, Throttled: 4, MemoryBytes: 7, UnreclaimedBytes: 5,
			}}
		})
		n := w.newNode()
		defer w.runNode(n)()
		w.putObject(newPod("a"))
		w.putObject(newPod("bb"))
		advance(time.Second)
		got, err := n.Samples(t.Context(), "uid-bb")
		if err != nil {
			t.Fatal(err)
		}
		want := &skeinv1.ContainerSample{
			PodUid: "uid-bb", Container: "c", CpuNs: 6e9, Periods: 10, Throttled: 4, WorkingSetBytes: 7, UnreclaimedBytes: 5,
		}
		if diff := cmp.Diff([]*skeinv1.ContainerSample{want}, got, protocmp.Transform()); diff != "" {
			t.Errorf("samples of bb (-want +got):\n%s", diff)
		}
		if all, err := n.Samples(t.Context()); err != nil || len(all) != 2 {
			t.Errorf("Samples for all Pods = %v, %v; want 2 samples", all, err)
		}
	})
}
