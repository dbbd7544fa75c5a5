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

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/imagepull"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

func TestAnAssignedPodRunsAndIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		w.putObject(newPod("a"))
		pass(time.Second)
		pod := w.get("a")
		if pod.Status.Phase != corev1.PodRunning || len(w.running("a")) != 1 {
			t.Fatalf("phase %q with %d containers, want one that runs", pod.Status.Phase, len(w.running("a")))
		}
		s := pod.Status.ContainerStatuses[0]
		if !s.Ready || s.RestartCount != 0 || s.ImageID != "sha256:web" {
			t.Errorf("status %+v, want ready, never restarted, of its image", s)
		}
	})
}

func TestANewAgentAdoptsWhatRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		stop := w.run()
		w.putObject(newPod("a"))
		pass(time.Second)
		before := w.running("a")
		stop()
		defer w.run()()
		pass(time.Minute)
		if after := w.running("a"); len(after) != 1 || after[0].PID != before[0].PID || w.driver.Starts(after[0].ID) != 1 {
			t.Errorf("containers %+v, want the one of before: %+v", after, before)
		}
	})
}

func TestAnEndWhileNoAgentRanIsReportedWithItsCode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		stop := w.run()
		w.putObject(newPod("a", func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever }))
		pass(time.Second)
		stop()
		w.driver.Exit(container.ID{Pod: "uid-a", Name: "c"}, 7)
		defer w.run()()
		pass(time.Second)
		pod := w.get("a")
		if end := pod.Status.ContainerStatuses[0].State.Terminated; pod.Status.Phase != corev1.PodFailed || end == nil || end.ExitCode != 7 {
			t.Errorf("phase %q, state %+v; want failed with exit code 7", pod.Status.Phase, pod.Status.ContainerStatuses[0].State)
		}
	})
}

func TestAnEmptyCopyStopsNothingBeforeItHasCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		stop := w.run()
		w.putObject(newPod("a"))
		pass(time.Second)
		stop()
		fresh := newWorld(t, containertest.RunForever) // its store knows no Pod
		fresh.driver, fresh.synced = w.driver, make(chan struct{})
		defer fresh.run()()
		pass(time.Hour)
		if len(w.running("a")) != 1 {
			t.Fatal("a Pod was stopped by an agent that knows nothing yet")
		}
		close(fresh.synced) // with a source that lags behind what this machine has seen
		pass(time.Hour)
		if len(w.running("a")) != 1 {
			t.Fatal("a Pod was stopped as a copy lacks it that is older than its container")
		}
		for fresh.store.Index() <= w.store.Index() {
			fresh.putObject(newPod("other", func(p *corev1.Pod) { p.Spec.NodeName = "n2" }))
		}
		pass(time.Minute)
		if len(w.running("a")) != 0 {
			t.Error("a Pod runs on that the cluster does not know")
		}
	})
}

func TestAReturningMachineAsksBeforeItStartsWhatItRan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.synced = make(chan struct{})
		w.putObject(newPod("stays"))
		w.putObject(newPod("moved"))
		defer w.run()()
		pass(time.Second)
		if got := len(w.running("stays")) + len(w.running("moved")); got != 0 {
			t.Errorf("%d containers run before the cluster was heard, want none", got)
		}
		w.commit(object.Delete(state.Key{Kind: object.KindPod, Namespace: "default", Name: "moved"}, object.Version(w.get("moved"))))
		close(w.synced)
		pass(100 * time.Millisecond)
		if len(w.running("stays")) != 1 || len(w.running("moved")) != 0 {
			t.Errorf("running: %v and %v, want the Pod that is still here, and not the one that has moved", w.running("stays"), w.running("moved"))
		}
	})
}

func TestAReturningMachineThatHearsNobodyStartsWhatItRan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.synced = make(chan struct{})
		w.putObject(newPod("a"))
		defer w.run()()
		pass(alonePatience + 100*time.Millisecond)
		if got := len(w.running("a")); got != 1 {
			t.Errorf("%d containers run after %v alone, want 1", got, alonePatience)
		}
	})
}

func TestADeletedPodIsStoppedAndThenGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, TermTime: 3 * time.Second}
		})
		defer w.run()()
		w.putObject(newPod("a"))
		pass(time.Second)
		w.delete("a", 30)
		pass(2 * time.Second)
		if w.get("a") == nil || len(w.running("a")) != 1 {
			t.Fatal("the Pod did not get the time that it asked for")
		}
		pass(2 * time.Second)
		if w.get("a") != nil || len(w.running("a")) != 0 {
			t.Error("the Pod has not gone after it had ended")
		}
	})
}

func TestAPodHasItsGraceWhateverTheClockOfWhoDeletesIt(t *testing.T) {
	for _, theirs := range []time.Duration{-time.Hour, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, func(container.Spec) containertest.Process {
				return containertest.Process{Runs: containertest.Forever, Stubborn: true}
			})
			w.theirs = theirs
			defer w.run()()
			w.putObject(newPod("a"))
			pass(time.Second)
			w.delete("a", 30)
			pass(28 * time.Second)
			if len(w.running("a")) != 1 {
				t.Errorf("deleted by a clock that is ahead by %s, the Pod did not get its 30 s", theirs)
			}
			pass(5 * time.Second)
			if w.get("a") != nil || len(w.running("a")) != 0 {
				t.Errorf("deleted by a clock that is ahead by %s, the Pod outlives its 30 s", theirs)
			}
		})
	}
}

func TestAClockThatIsSetBackHoldsUpNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: 100 * time.Millisecond, Code: 1}
		})
		defer w.run()()
		w.putObject(newPod("a"))
		pass(time.Second)
		w.clock.Store(-int64(time.Hour))
		pass(12 * time.Second)
		if s := w.get("a").Status.ContainerStatuses[0]; s.RestartCount != 2 {
			t.Errorf("%d restarts, want 2", s.RestartCount)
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
		pass(time.Second)
		w.clock.Store(-int64(time.Hour))
		stop() // the next agent asks the wall clock how long ago it started
		defer w.run()()
		pass(12 * time.Second)
		if !w.get("a").Status.ContainerStatuses[0].Ready {
			t.Error("the Pod is not ready, 12 s after an agent found it with a delay of 10 s")
		}
	})
}

func TestAShorterGraceCutsTheLongerOneShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Stubborn: true}
		})
		defer w.run()()
		w.putObject(newPod("a"))
		pass(time.Second)
		w.delete("a", 600)
		pass(5 * time.Second)
		w.delete("a", 1)
		pass(5 * time.Second)
		if w.get("a") != nil || len(w.running("a")) != 0 {
			t.Error("a stubborn Pod still runs, 4 s after its grace was cut to 1 s")
		}
	})
}

// slow is a driver that takes its time to tell what is there, and remembers how long
// containers were given to end, the first time they were told.
type slow struct {
	container.Driver
	takes atomic.Int64 // in ns
	given sync.Map     // durations, by name
}

func (d *slow) List(ctx context.Context, pods ...string) ([]container.Status, error) {
	time.Sleep(time.Duration(d.takes.Load()))
	return d.Driver.List(ctx, pods...)
}

func (d *slow) Stop(ctx context.Context, id container.ID, grace time.Duration) error {
	d.given.LoadOrStore(id.Name, grace)
	return d.Driver.Stop(ctx, id, grace)
}

func TestAPodsGraceCountsFromWhenItIsToldToEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Stubborn: true}
		})
		n, driver := w.newNode(), &slow{Driver: w.driver}
		n.cfg.Driver = driver
		defer w.runNode(n)()
		w.putObject(newPod("a", func(p *corev1.Pod) {
			p.Spec.InitContainers = []corev1.Container{{Name: "beside", Image: "beside:v1", RestartPolicy: new(corev1.ContainerRestartPolicyAlways)}}
		}))
		pass(time.Second)
		driver.takes.Store(int64(5 * time.Second)) // a disk that does not answer
		w.delete("a", 4)
		pass(6 * time.Second)
		w.delete("a", 4) // said again, when it could have been over
		pass(time.Minute)
		for name, least := range map[string]time.Duration{"c": 4 * time.Second, "beside": lastMoment} {
			if got, _ := driver.given.Load(name); got != least {
				t.Errorf("container %s has %v to end, want %v", name, got, least)
			}
		}
		if got := w.running("a"); len(got) != 0 {
			t.Errorf("%v run after the grace period", got)
		}
	})
}

func TestACrashingContainerIsRestartedLaterAndLater(t *testing.T) {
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
			pass(step.after)
			s := w.get("a").Status.ContainerStatuses[0]
			if s.RestartCount != step.restarts {
				t.Fatalf("%d restarts, want %d", s.RestartCount, step.restarts)
			}
			if s.State.Waiting == nil || s.State.Waiting.Reason != "CrashLoopBackOff" || s.LastTerminationState.Terminated.ExitCode != 1 {
				t.Errorf("state %+v, want CrashLoopBackOff after exit code 1", s.State)
			}
			wait := backoffBase << (step.restarts - 1)
			next := s.LastTerminationState.Terminated.FinishedAt.Add(wait)
			want := fmt.Sprintf("back-off %s, next try at %s, after %d early ends in a row", wait, next.UTC().Format(time.RFC3339), step.restarts+1)
			if s.State.Waiting.Message != want {
				t.Errorf("it says %q, want %q", s.State.Waiting.Message, want)
			}
		}
	})
}

func TestAnImageThatCannotBeHadIsSaidAndTriedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.absent["web"] = &imagepull.Error{Reason: "ErrImagePull", Err: errors.New("no machine has it")}
		defer w.run()()
		w.putObject(newPod("a"))
		pass(20 * time.Second)
		wait := w.get("a").Status.ContainerStatuses[0].State.Waiting
		if wait == nil || wait.Reason != "ImagePullBackOff" || !strings.Contains(wait.Message, "no machine has it") {
			t.Fatalf("waits for %+v, want ImagePullBackOff with the reason", wait)
		}
		want := []string{"ErrImagePull", "ImagePullBackOff", "ImagePullBackOff", "ImagePullBackOff"} // at 0, 2, 6 and 14 s
		if got := w.warnings(t); !slices.Equal(got, want) {
			t.Errorf("events %q, want one of each attempt: %q", got, want)
		}
		w.mu.Lock()
		delete(w.absent, "web")
		w.mu.Unlock()
		pass(time.Minute)
		if len(w.running("a")) != 1 {
			t.Error("the Pod does not run although its image is there")
		}
	})
}

// warnings lists the reasons of the warnings that were told.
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

func TestWithoutALeaderPodsRunOnAndTheNextOneHearsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		w.putObject(newPod("a"))
		pass(time.Second)
		w.setDeaf(true)
		w.driver.Exit(container.ID{Pod: "uid-a", Name: "c"}, 3)
		pass(10 * time.Minute)
		if len(w.running("a")) != 1 {
			t.Fatal("a container that ended was not restarted without a leader")
		}
		w.setDeaf(false)
		pass(10 * time.Second)
		if got := w.get("a").Status.ContainerStatuses[0].RestartCount; got != 1 {
			t.Errorf("the new leader heard of %d restarts, want 1", got)
		}
	})
}

func TestWhatNoLeaderHasHeardOfReadinessIsTold(t *testing.T) {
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
		told := func(when, want string) {
			t.Helper()
			ready, unready, _ := n.Unheard()
			if got := fmt.Sprint(ready, unready); got != want {
				t.Errorf("%s: %s are ready or not, and nobody has heard of it, want %s", when, got, want)
			}
		}
		w.putObject(newPod("a", func(p *corev1.Pod) {
			p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{
				PeriodSeconds: 1, FailureThreshold: 1, ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"true"}}},
			}
		}))
		pass(5 * time.Second)
		told("with a leader", "[] []")
		w.setDeaf(true)
		_, _, changed := n.Unheard()
		healthy.Store(false)
		pass(5 * time.Second)
		told("after a probe failed", "[] [uid-a]")
		select {
		case <-changed:
		default:
			t.Error("nobody is woken")
		}
		healthy.Store(true)
		pass(5 * time.Second)
		told("once it is as agreed again", "[] []")
		healthy.Store(false)
		pass(5 * time.Second)
		w.setDeaf(false)
		pass(5 * time.Second)
		told("once a leader has heard it", "[] []")
		w.setDeaf(true)
		healthy.Store(true)
		pass(5 * time.Second)
		told("after it recovered", "[uid-a] []")
	})
}

func TestContainersOfAPodThatWasGivenUpAreStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.run()()
		w.putObject(newPod("a"))
		pass(time.Second)
		pod := w.get("a")
		pod.Status.Phase, pod.Status.Reason = corev1.PodFailed, "NodeLost"
		w.putObject(pod)
		pass(time.Second)
		if len(w.running("a")) != 0 {
			t.Error("a Pod that the leader gave up runs on")
		}
	})
}

func TestEachStartIsToldOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, StartTime: 50 * time.Millisecond}
		})
		defer w.run()()
		const pods = 20
		for i := range pods {
			name := fmt.Sprint("p", i)
			w.putObject(newPod(name))
			pass(10 * time.Millisecond)
			w.putObject(newPod(name, func(p *corev1.Pod) { p.Labels = map[string]string{"changed": "while it starts"} }))
			pass(100 * time.Millisecond)
		}
		pass(time.Minute)
		w.mu.Lock()
		defer w.mu.Unlock()
		told := map[string]int{}
		for _, r := range w.reports {
			for _, body := range r.GetEvents() {
				var ev corev1.Event
				if err := json.Unmarshal(body, &ev); err != nil {
					t.Fatal(err)
				}
				if ev.Reason == "Started" {
					told[ev.InvolvedObject.Name]++
				}
			}
		}
		for i := range pods {
			if name := fmt.Sprint("p", i); told[name] != 1 {
				t.Errorf("the one start of Pod %s was told %d times", name, told[name])
			}
		}
	})
}

func TestSamplesTellWhatTheContainersOfSomePodsHaveUsed(t *testing.T) {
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
		pass(time.Second)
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
			t.Errorf("samples of all Pods: %v, %v", all, err)
		}
	})
}
