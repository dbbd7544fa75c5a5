package node

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

func withMirroredClaim(t *testing.T) func(*corev1.Pod) {
	return func(pod *corev1.Pod) {
		withClaim("v1", nil)(pod)
		if err := core.SetPodVolumes(pod, core.PodVolumes{"data": {ID: "v1", New: true, Mirrored: true}}); err != nil {
			t.Fatal(err)
		}
	}
}

// runWithMirrors runs a node with the Pods "db", which has a mirrored volume and needs 20 seconds to
// stop, and "web", which has none.
func runWithMirrors(t *testing.T, mirrors Mirrors) (w *world, n *Node, events *timeline, stop func()) {
	w, events = scriptedWorld(t, map[string]containertest.Process{
		"db": {Runs: containertest.Forever, TermTime: 20 * time.Second},
	})
	n = w.newNode()
	n.cfg.Mirrors = mirrors
	stop = w.runNode(n)

	w.putObject(servicePod("db", withMirroredClaim(t), withHooks(nil, execHook("checkpoint"))))
	advance(time.Second)
	w.putObject(servicePod("web"))
	advance(9 * time.Second)
	return w, n, events, stop
}

func TestWithoutMirrorUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, n, events, stop := runWithMirrors(t, readyMirrors{})
		defer stop()

		err := n.WithoutMirrorUsers(t.Context(), func(context.Context) error {
			w.putObject(servicePod("late", withMirroredClaim(t)))
			advance(10 * time.Second)
			if db, late := w.running("db"), w.running("late"); len(db)+len(late) > 0 || core.PodReady(w.get("db")) {
				t.Errorf("%v and %v are running during the work, or db is ready", db, late)
			}
			if !core.PodReady(w.get("web")) {
				t.Error("the Pod without a mirrored volume is not ready")
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		advance(5 * time.Second)

		if got := events.read(); !strings.Contains(got, "checkpoint in db at 10s") || strings.Count(got, "web starts") != 1 {
			t.Errorf("got %s; want the preStop hook of db, and one start of web", got)
		}
		db := w.get("db")
		status := db.Status.ContainerStatuses[0]
		if last := status.LastTerminationState.Terminated; !status.Ready || last == nil || last.ExitCode != 0 || core.OwnExits(db, &status) != 0 {
			t.Errorf("db = %+v, want it ready after a clean exit that is not counted", status)
		}
		if len(w.running("late")) != 1 {
			t.Error("the Pod that was created during the work has not started")
		}
	})
}

func TestWithoutMirrorUsersTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, n, _, stop := runWithMirrors(t, readyMirrors{})
		defer stop()

		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		err := n.WithoutMirrorUsers(ctx, func(context.Context) error {
			t.Error("the work began while db was running")
			return nil
		})
		if err == nil || !strings.Contains(err.Error(), "pod default/db is still running") {
			t.Errorf("got %v, want an error that names db", err)
		}

		advance(time.Minute)
		if !core.PodReady(w.get("db")) {
			t.Errorf("db has not recovered: %+v", w.get("db").Status)
		}
	})
}

// slowFence delays each start of a container after its volumes were found ready.
type slowFence struct{ readyMirrors }

func (slowFence) Fence(context.Context, string, []string) error {
	time.Sleep(15 * time.Second)
	return nil
}

func TestWithoutMirrorUsersWaitsForStartingContainer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, n, events, stop := runWithMirrors(t, slowFence{})
		defer stop()

		err := n.WithoutMirrorUsers(t.Context(), func(context.Context) error {
			if got := events.read(); !strings.Contains(got, "db starts") || len(w.running("db")) > 0 {
				t.Errorf("the work began before db had started and stopped: %s", got)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
		advance(time.Minute) // let the next start finish
	})
}
