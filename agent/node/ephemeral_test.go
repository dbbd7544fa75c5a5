package node

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// shells runs every container until it is killed. Ephemeral ones ignore SIGTERM, as shells do.
func shells(spec container.Spec) containertest.Process {
	if slices.Contains(spec.Args, "missing") {
		return containertest.Process{Err: &container.SpecError{Err: errors.New("no such command")}}
	}
	return containertest.Process{Runs: containertest.Forever, IgnoresSIGTERM: spec.ID.Name != "c"}
}

// debug adds an ephemeral container to the Pod "web", and returns the ID of its attempt.
func (w *world) debug(name, target string, command ...string) container.ID {
	synctest.Wait() // a status report in progress would overwrite the change
	pod := w.get("web")
	e := corev1.EphemeralContainer{TargetContainerName: target}
	e.Name = name
	e.Image = "tools"
	e.Command = command
	pod.Spec.EphemeralContainers = append(pod.Spec.EphemeralContainers, e)
	pod.Generation += 2
	w.putObject(pod)
	advance(5 * time.Second)
	return container.ID{Pod: "uid-web", Name: name}
}

func (w *world) debugState(i int) corev1.ContainerState {
	return w.get("web").Status.EphemeralContainerStatuses[i].State
}

var webAttempt = container.ID{Pod: "uid-web", Name: "c"}

func TestEphemeralContainerRunsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shells)
		stop := w.run()
		w.putObject(newPod("web", withResources("100m", "64Mi")))
		advance(5 * time.Second)
		id := w.debug("d", "c")
		spec, _ := w.driver.Spec(id)
		if r := spec.Resources; spec.PIDTarget != webAttempt || r.MemoryBytes != 64<<20 || r.CPUMilli != 100 || r.OOMScoreAdj != 1000 {
			t.Errorf("target = %v, resources = %+v; want %v, the Pod's limits and the highest OOM score", spec.PIDTarget, r, webAttempt)
		}
		stop()
		defer w.run()()
		advance(time.Minute)
		if w.debugState(0).Running == nil || len(w.running("web")) != 2 {
			t.Fatalf("after an agent restart: state = %+v, want running", w.debugState(0))
		}

		w.driver.Exit(id, 3)
		advance(10 * time.Minute)
		if ended := w.debugState(0).Terminated; ended == nil || ended.ExitCode != 3 {
			t.Errorf("state = %+v, want exit code 3", w.debugState(0))
		}
		if err := w.driver.Remove(t.Context(), id); err != nil { // as if a power failure had lost its records
			t.Fatal(err)
		}
		advance(10 * time.Minute)
		if running := w.running("web"); len(running) != 1 || running[0].ID != webAttempt || w.driver.Starts(id) != 1 || !core.PodReady(w.get("web")) {
			t.Errorf("running = %+v after %d starts of %v; want only the first attempt of the ready container c", running, w.driver.Starts(id), id)
		}
	})
}

func TestEphemeralContainerThatCannotStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shells)
		defer w.run()()
		w.putObject(newPod("web"))
		advance(5 * time.Second)
		w.debug("typo", "", "missing")
		advance(time.Minute)
		if ended := w.debugState(0).Terminated; ended == nil || ended.Reason != "StartError" || !core.PodReady(w.get("web")) {
			t.Errorf("state = %+v, want StartError in a ready Pod", w.debugState(0))
		}

		w.driver.Exit(webAttempt, 1)
		advance(time.Second)
		w.driver.Exit(container.ID{Pod: "uid-web", Name: "c", Attempt: 1}, 1) // starts a backoff of 10 s
		id := w.debug("early", "c")
		if waiting := w.debugState(1).Waiting; waiting == nil || waiting.Reason != reasonTarget {
			t.Errorf("state = %+v, want %s", w.debugState(1), reasonTarget)
		}
		advance(time.Minute)
		if spec, _ := w.driver.Spec(id); spec.PIDTarget.Attempt != 2 || w.debugState(1).Running == nil {
			t.Errorf("target = %v, state = %+v; want to be running with attempt 2", spec.PIDTarget, w.debugState(1))
		}
	})
}

func TestEphemeralContainerEndsWithPod(t *testing.T) {
	for name, end := range map[string]func(*world){
		"deletion":   func(w *world) { w.delete("web", 300) },
		"completion": func(w *world) { w.driver.Exit(webAttempt, 0) },
		"lost lease": func(w *world) { w.setLeaderDown(true) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, shells)
				defer w.run()()
				w.putObject(newPod("web", exclusive, func(p *corev1.Pod) {
					p.Spec.RestartPolicy = corev1.RestartPolicyOnFailure
					p.Spec.TerminationGracePeriodSeconds = new(int64(300))
				}))
				advance(5 * time.Second)
				id := w.debug("d", "")
				if len(w.running("web")) != 2 {
					t.Fatalf("running = %+v, want 2 containers", w.running("web"))
				}
				end(w)
				advance(2 * time.Minute)
				if running := w.running("web"); len(running) > 0 {
					t.Errorf("running = %+v, want none", running)
				}
				w.setLeaderDown(false)
				advance(time.Minute)
				if slices.ContainsFunc(w.running("web"), func(s container.Status) bool { return s.ID.Name == id.Name }) {
					t.Error("the ephemeral container was restarted")
				}
			})
		})
	}
}
