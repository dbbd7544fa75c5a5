package node

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// newFreezableWorld returns a world whose exec probes fail while the Pod "a" is frozen.
func newFreezableWorld(t *testing.T) (w *world) {
	probe := func(context.Context, container.ExecSpec) (int, error) {
		if w.driver.Frozen("uid-a") {
			return 0, errors.New("the container is paused")
		}
		return 0, nil
	}
	return newWorld(t, func(container.Spec) containertest.Process {
		return containertest.Process{Runs: containertest.Forever, Exec: probe}
	})
}

// leaseFor sets a lease that freezes the Pod "a" after d and never kills it, as the mirror process
// does.
func (w *world) leaseFor(d time.Duration) {
	w.t.Helper()
	now := w.driver.SinceBoot()
	if err := w.driver.Lease(w.t.Context(), "uid-a", now+d, now+24*time.Hour); err != nil {
		w.t.Fatal(err)
	}
}

// strictProbe returns a probe for which one failure is enough.
func strictProbe() *corev1.Probe {
	return &corev1.Probe{
		ProbeHandler:  corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"ok"}}},
		PeriodSeconds: 1, TimeoutSeconds: 1, FailureThreshold: 1, SuccessThreshold: 1,
	}
}

func withStrictProbes(p *corev1.Pod) {
	p.Spec.Containers[0].ReadinessProbe = strictProbe()
	p.Spec.Containers[0].LivenessProbe = strictProbe()
}

func TestPodFrozenByLeaseIsNotReady(t *testing.T) {
	for name, probes := range map[string]func(*corev1.Pod){
		"no probes":              func(*corev1.Pod) {},
		"readiness and liveness": withStrictProbes,
		"startup":                func(p *corev1.Pod) { p.Spec.Containers[0].StartupProbe = strictProbe() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newFreezableWorld(t)
				stop := w.run()
				defer func() { stop() }()
				expectFrozen := func(when string) {
					t.Helper()
					pod := w.get("a")
					status := core.PodStatus(pod)
					why := core.WhyNotReady(pod)
					if core.PodReady(pod) || status != core.ReasonFrozen || !strings.Contains(why, "lease has expired") {
						t.Errorf("%s: got the status %s, ready %t, because %q; want a frozen Pod", when, status, core.PodReady(pod), why)
					}
				}
				w.putObject(newPod("a", probes))
				advance(5 * time.Second)

				w.leaseFor(time.Second)
				advance(frozenGrace + 2*time.Second)
				expectFrozen("after the grace period")

				stop()
				stop = w.run()
				advance(time.Minute)
				expectFrozen("after an agent restart")

				w.leaseFor(time.Hour)
				advance(2 * time.Second)
				pod := w.get("a")
				if !core.PodReady(pod) || core.PodStatus(pod) != "Running" || pod.Status.ContainerStatuses[0].RestartCount != 0 {
					t.Errorf("after the renewal: got %+v, want a ready Pod without restarts", pod.Status)
				}
			})
		})
	}
}

func TestShortFreezesLeavePodReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFreezableWorld(t)
		defer w.run()()
		w.putObject(newPod("a", withStrictProbes))
		advance(5500 * time.Millisecond) // between two probes

		for range 5 {
			w.leaseFor(time.Second)
			for range 40 {
				advance(100 * time.Millisecond)
				if pod := w.get("a"); !core.PodReady(pod) || pod.Status.ContainerStatuses[0].RestartCount != 0 {
					t.Fatalf("got %+v, want a ready Pod without restarts", pod.Status)
				}
			}
		}
	})
}

func TestProbesCountAgainAfterLeaseFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		brokenAt := time.Now().Add(20 * time.Second)
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Exec: func(context.Context, container.ExecSpec) (int, error) {
				if time.Now().After(brokenAt) {
					return 1, nil
				}
				return 0, nil
			}}
		})
		defer w.run()()
		w.putObject(newPod("a", func(p *corev1.Pod) { p.Spec.Containers[0].ReadinessProbe = strictProbe() }))
		advance(5 * time.Second)
		w.leaseFor(time.Second)
		advance(3 * time.Second)
		w.leaseFor(time.Hour)

		advance(20 * time.Second)
		if pod := w.get("a"); core.PodReady(pod) || pod.Status.Reason != "" {
			t.Errorf("got %+v, want a Pod that fails its probe and is not frozen", pod.Status)
		}
	})
}
