package node

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// readOnlyDriver cannot remove containers.
type readOnlyDriver struct{ container.Driver }

func (readOnlyDriver) Remove(context.Context, container.ID) error { return syscall.EROFS }

// warningCounter is a log handler that counts warnings.
type warningCounter struct{ warnings atomic.Int64 }

func (*warningCounter) Enabled(context.Context, slog.Level) bool { return true }

func (c *warningCounter) Handle(_ context.Context, r slog.Record) error {
	if r.Level == slog.LevelWarn {
		c.warnings.Add(1)
	}
	return nil
}

func (c *warningCounter) WithAttrs([]slog.Attr) slog.Handler { return c }

func (c *warningCounter) WithGroup(string) slog.Handler { return c }

func TestStuckRemovalIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		n := w.newNode()
		n.cfg.Driver = readOnlyDriver{w.driver}
		logged := &warningCounter{}
		n.log = slog.New(logged)
		defer w.runNode(n)()
		w.putObject(newPod("a"))
		advance(time.Second)
		w.delete("a", 30)
		advance(time.Minute)
		w.mu.Lock()
		defer w.mu.Unlock()
		events := 0
		gone := false
		for _, r := range w.reports {
			gone = gone || slices.ContainsFunc(r.GetPods(), (*skeinv1.PodStatus).GetGone)
			for _, body := range r.GetEvents() {
				var ev corev1.Event
				if err := json.Unmarshal(body, &ev); err != nil {
					t.Fatal(err)
				}
				if ev.Reason == "Killing" {
					events++
				}
			}
		}
		if !gone {
			t.Error("the Pod has no running containers but was not reported as gone")
		}
		if events != 1 || logged.warnings.Load() != 1 {
			t.Errorf("got %d Killing events and %d warnings in a minute, want 1 of each", events, logged.warnings.Load())
		}
	})
}

func TestFinishedPodReleasesResources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(spec container.Spec) containertest.Process {
			if spec.ID.Pod == "uid-stays" {
				return containertest.Process{Runs: containertest.Forever}
			}
			return containertest.Process{Runs: 10 * time.Second, Code: 3}
		})
		stop := w.run()
		for name, policy := range map[string]corev1.RestartPolicy{"stays": corev1.RestartPolicyNever, "ends": corev1.RestartPolicyNever, "again": corev1.RestartPolicyAlways} {
			w.putObject(newPod(name, func(p *corev1.Pod) { p.Spec.RestartPolicy = policy }))
		}
		check := func(when string) {
			t.Helper()
			advance(15 * time.Second)
			for name, want := range map[string]bool{"stays": false, "ends": true, "again": false} {
				if got := w.driver.Released("uid-" + name); got != want {
					t.Errorf("%s: Pod %s released = %v, want %v", when, name, got, want)
				}
			}
		}
		check("after exit")
		if s := w.get("ends").Status; s.Phase != corev1.PodFailed || s.ContainerStatuses[0].State.Terminated.ExitCode != 3 {
			t.Errorf("status = %+v, want Failed with exit code 3", s)
		}
		stop()
		// Simulate an older agent, which does not release the sandbox.
		if err := w.driver.Prepare(t.Context(), container.Sandbox{Pod: "uid-ends"}); err != nil {
			t.Fatal(err)
		}
		defer w.run()()
		check("after agent restart")
	})
}
