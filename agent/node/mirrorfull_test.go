package node

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// fullMirrors reports that all volumes wait for room while full is set.
type fullMirrors struct {
	readyMirrors
	full atomic.Bool
}

func (m *fullMirrors) WaitedForRoom(string, time.Time) bool { return m.full.Load() }

func TestPodThatWaitsForRoomIsNotRestarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hangs atomic.Bool
		probe := func(context.Context, container.ExecSpec) (int, error) {
			if hangs.Load() {
				return 0, errors.New("no answer")
			}
			return 0, nil
		}
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Exec: probe}
		})
		mirrors := &fullMirrors{}
		n := w.newNode()
		n.cfg.Mirrors = mirrors
		defer w.runNode(n)()

		expect := func(when string, ready, restarted bool) {
			t.Helper()
			advance(time.Minute)
			pod := w.get("a")
			if restarts := pod.Status.ContainerStatuses[0].RestartCount; core.PodReady(pod) != ready || (restarts > 0) != restarted {
				t.Errorf("%s: ready is %t after %d restarts", when, core.PodReady(pod), restarts)
			}
		}
		w.putObject(newPod("a", withMirroredClaim(t), withStrictProbes))
		expect("at the start", true, false)

		mirrors.full.Store(true)
		hangs.Store(true)
		expect("while the disk is full", false, false)

		hangs.Store(false)
		mirrors.full.Store(false)
		expect("with room", true, false)

		hangs.Store(true)
		expect("after a failure for another reason", false, true)
	})
}

func expectStopping(t *testing.T, n *Node, when string, wantGrace time.Duration, want bool) {
	t.Helper()
	if grace, stopping := n.VolumeStopping("v1"); stopping != want || grace != wantGrace {
		t.Errorf("%s: VolumeStopping() = %v, %t; want %v, %t", when, grace, stopping, wantGrace, want)
	}
}

func TestVolumeStopping(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, n, _, stop := runWithMirrors(t, readyMirrors{})
		defer stop()
		expectStopping(t, n, "while the Pod runs", 0, false)

		w.delete("db", 25)
		advance(time.Second)
		expectStopping(t, n, "after its deletion", 25*time.Second, true)
		if _, stopping := n.VolumeStopping("other"); stopping {
			t.Error("the Pod counts for a volume that it does not use")
		}

		advance(time.Minute)
		expectStopping(t, n, "after its end", 0, false)
	})
}

func TestVolumeStoppingWhileWorkerIsBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, n, _, stop := runWithMirrors(t, slowFence{})
		defer stop()
		expectStopping(t, n, "during the start", 0, false)

		w.delete("db", 2)
		advance(time.Second)
		expectStopping(t, n, "after the deletion", 2*time.Second, true)
		advance(time.Minute) // let the start finish
	})
}
