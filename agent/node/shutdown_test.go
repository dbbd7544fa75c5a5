package node

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/node/shutdown"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// servicePod returns a Pod whose app label and container are named like the Pod.
func servicePod(name string, change ...func(*corev1.Pod)) *corev1.Pod {
	pod := newPod(name, change...)
	pod.Labels = map[string]string{"app": name}
	pod.Spec.Containers[0].Name = name
	return pod
}

// shutDown stops the node's Pods, with web depending on db, and returns the progress lines.
func (w *world) shutDown(timeout time.Duration) string {
	var lines []string
	req := shutdown.Request{Timeout: timeout, Dependents: shutdown.Dependents{"default/db": {"default/web"}}}
	w.node.Shutdown(w.t.Context(), req, func(line string) { lines = append(lines, line) })
	return strings.Join(lines, ", ")
}

func TestShutdownStopsDependentsFirst(t *testing.T) {
	for _, leaderDown := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w, d := scriptedWorld(t, map[string]containertest.Process{
				"web": {Runs: containertest.Forever, TermTime: 5 * time.Second},
				"db":  {Runs: containertest.Forever, TermTime: 20 * time.Second},
			})
			w.recordDir = t.TempDir()
			stop := w.run()
			w.putObject(servicePod("db", withHooks(nil, execHook("checkpoint"))))
			advance(time.Second)
			w.putObject(servicePod("web", withHooks(nil, execHook("bye"))))
			advance(9 * time.Second)
			w.setLeaderDown(leaderDown)
			w.shutDown(2 * time.Minute)
			w.putObject(servicePod("late"))
			advance(10 * time.Second)
			if got, want := d.read(), "db starts at 0s, web starts at 1s, bye in web at 10s, checkpoint in db at 15s"; got != want {
				t.Errorf("leader down %t:\ngot  %s\nwant %s", leaderDown, got, want)
			}

			stop()
			w.driver.Reboot()
			w.setLeaderDown(false)
			defer w.run()()
			advance(time.Second)
			for _, name := range []string{"web", "db"} {
				pod := w.get(name)
				s := pod.Status.ContainerStatuses[0]
				if last := s.LastTerminationState.Terminated; !s.Ready || last == nil || last.ExitCode != 0 || core.OwnExits(pod, &s) != 0 {
					t.Errorf("leader down %t: %s after the boot = %+v, want it ready after a clean exit that is not counted", leaderDown, name, s)
				}
			}
		})
	}
}

func TestShutdownKeepsTimeForLaterStages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := scriptedWorld(t, map[string]containertest.Process{
			"web": {Runs: containertest.Forever, IgnoresSIGTERM: true},
			"db":  {Runs: containertest.Forever, TermTime: 25 * time.Second},
		})
		defer w.run()()
		w.putObject(servicePod("db"))
		w.putObject(servicePod("web", func(p *corev1.Pod) { p.Spec.TerminationGracePeriodSeconds = new(int64(3600)) }))
		advance(time.Second)
		start := time.Now()
		lines := w.shutDown(2 * time.Minute)
		if took := time.Since(start).Round(time.Second); took != 115*time.Second {
			t.Errorf("the shutdown took %v, want 90s for web and 25s for db: %s", took, lines)
		}
		advance(time.Second)
		if last := w.get("db").Status.ContainerStatuses[0].LastTerminationState.Terminated; last == nil || last.ExitCode != 0 {
			t.Errorf("db's exit = %+v, want code 0", last)
		}
	})
}

func TestShutdownStopsTrafficBeforeSignal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		released := false
		n := w.newNode(func(cfg *Config) {
			cfg.Network = fakeNetwork{release: func() error {
				time.Sleep(time.Second)
				released = true
				if ready := core.PodCondition(w.get("web"), corev1.PodReady); ready.Status != corev1.ConditionFalse || len(w.running("web")) != 1 {
					t.Errorf("while traffic stops: %d running, condition %+v; want a running Pod that is not ready", len(w.running("web")), ready)
				}
				return nil
			}}
		})
		w.putObject(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"}, Spec: corev1.NodeSpec{PodCIDRs: []string{"10.64.3.0/24"}}})
		defer w.runNode(n)()
		w.putObject(servicePod("web"))
		advance(time.Second)
		w.shutDown(time.Minute)
		if !released || len(w.running("web")) > 0 {
			t.Errorf("released %t, %d running; want true, 0", released, len(w.running("web")))
		}
		advance(2 * time.Second) // let the worker see the exit before its context is canceled
	})
}

// A program that exits with code 0 on its stop signal has not finished its work.
func TestShutdownDoesNotCompletePods(t *testing.T) {
	policy := func(policy corev1.RestartPolicy) func(*corev1.Pod) {
		return func(p *corev1.Pod) { p.Spec.RestartPolicy = policy }
	}
	for name, resume := range map[string]func(w *world, stop func()) func(){
		"reboot":        func(w *world, stop func()) func() { stop(); w.driver.Reboot(); return w.run() },
		"agent restart": func(w *world, stop func()) func() { stop(); return w.run() },
		"host stays up": func(_ *world, stop func()) func() { advance(resumeDelay); return stop },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, containertest.RunForever)
				w.recordDir = t.TempDir()
				stop := w.run()
				w.putObject(servicePod("never", policy(corev1.RestartPolicyNever)))
				w.putObject(servicePod("on-failure", policy(corev1.RestartPolicyOnFailure)))
				w.putObject(servicePod("initializing", withInit("migrate")))
				w.putObject(servicePod("compose", func(p *corev1.Pod) { p.Annotations = map[string]string{"compose.skein.dev/restart.compose": "no"} }))
				advance(time.Second)
				w.setLeaderDown(true)
				w.shutDown(time.Minute)
				defer resume(w, stop)()
				w.setLeaderDown(false)
				advance(10 * time.Second)

				var running []string
				for _, pod := range []string{"never", "on-failure", "initializing", "compose"} {
					for _, s := range w.running(pod) {
						running = append(running, s.ID.Name)
					}
				}
				want := []string{"on-failure", "migrate"}
				if name != "reboot" { // Docker does not start a container with the policy "no" at boot
					want = append(want, "compose")
				}
				if !slices.Equal(running, want) {
					t.Errorf("running containers = %v, want %v", running, want)
				}
				if pod := w.get("never"); pod.Status.Phase != corev1.PodFailed || core.OwnExits(pod, &pod.Status.ContainerStatuses[0]) != 0 {
					t.Errorf("status without restarts = %+v, want Failed and no counted exit", pod.Status)
				}
			})
		})
	}
}
