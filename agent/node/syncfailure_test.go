package node

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// busyDriver can neither create nor remove a sandbox while busy is set.
type busyDriver struct {
	container.Driver
	busy *atomic.Bool
}

func (d busyDriver) Prepare(ctx context.Context, s container.Sandbox) error {
	if d.busy.Load() {
		return syscall.EBUSY
	}
	return d.Driver.Prepare(ctx, s)
}

func (d busyDriver) RemoveSandbox(ctx context.Context, pod string) error {
	if d.busy.Load() {
		return syscall.EBUSY
	}
	return d.Driver.RemoveSandbox(ctx, pod)
}

func TestLastingSyncFailureIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		var busy atomic.Bool
		n := w.newNode()
		n.cfg.Driver = busyDriver{w.driver, &busy}
		defer w.runNode(n)()
		check := func(reason string) {
			t.Helper()
			if c := core.PodCondition(w.get("a"), corev1.PodReady); !strings.Contains(c.Reason+c.Message, reason) || !strings.Contains(c.Message, syscall.EBUSY.Error()) {
				t.Errorf("got Ready condition %+v, want %s with the error", c, reason)
			}
			w.mu.Lock()
			defer w.mu.Unlock()
			events := 0
			for _, r := range w.reports {
				for _, body := range r.GetEvents() {
					var e corev1.Event
					if json.Unmarshal(body, &e) == nil && e.Reason == reason && strings.Contains(e.Message, syscall.EBUSY.Error()) {
						events++
					}
				}
			}
			if events != 1 {
				t.Errorf("got %d %s Events, want 1", events, reason)
			}
		}

		busy.Store(true)
		w.putObject(newPod("a"))
		advance(30 * time.Second)
		check("FailedCreatePodSandBox")
		busy.Store(false)
		advance(5 * time.Second)
		if !core.PodReady(w.get("a")) {
			t.Fatalf("the Pod is not ready after the error disappeared: %+v", w.get("a").Status)
		}

		busy.Store(true)
		w.delete("a", 1)
		advance(30 * time.Second)
		check(core.ReasonFailedKillPod)
		busy.Store(false)
		advance(5 * time.Second)
		w.mu.Lock()
		defer w.mu.Unlock()
		if !slices.ContainsFunc(w.reports, func(r *skeinv1.ReportRequest) bool {
			return slices.ContainsFunc(r.GetPods(), (*skeinv1.PodStatus).GetGone)
		}) {
			t.Error("the Pod was not removed after the error disappeared")
		}
	})
}
