package node

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/dev/testtier"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// assignVolumes sets the node's volume assignment, as the leader would.
func (w *world) assignVolumes(volumes map[string]storage.NodeVolume) {
	w.t.Helper()
	assignment := storage.NewVolumeAssignment("n1", "node-1")
	assignment.Volumes = volumes
	w.putObject(assignment)
}

func TestLeaderlessNodeDoesNotStartReplicatedVolumes(t *testing.T) {
	t.Parallel()
	outage := testtier.Size(3*time.Minute, time.Hour, time.Hour)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.synced = make(chan struct{})
		w.assignVolumes(map[string]storage.NodeVolume{
			"copied": {Generation: 1, Replicas: []string{"n2"}},
			"moves":  {Generation: 1, Move: &storage.VolumeMove{To: "n2"}},
			"given":  {Generation: 2, Owner: "n2"},
			"single": {Generation: 1},
		})
		for _, id := range []string{"copied", "moves", "given", "single"} {
			w.putObject(newPod(id, withClaim(id, nil)))
		}
		defer w.run()()
		advance(outage)
		for id, want := range map[string]int{"copied": 0, "moves": 0, "given": 0, "single": 1} {
			if got := len(w.running(id)); got != want {
				t.Errorf("got %d running containers with volume %q without a leader, want %d", got, id, want)
			}
		}
		if s := w.get("copied").Status.ContainerStatuses; len(s) != 1 || s[0].State.Waiting == nil || s[0].State.Waiting.Reason != reasonWaitingForLeader {
			t.Errorf("container statuses = %+v, want WaitingForLeader", s)
		}
		w.leaderless.Store(true) // the node reaches a voter in its partition, but no leader
		close(w.synced)
		advance(outage)
		if got := len(w.running("copied")); got != 0 {
			t.Errorf("got %d running containers with the volume after syncing from a leaderless voter, want 0", got)
		}
		w.leaderless.Store(false)
		advance(2 * time.Second)
		if got := len(w.running("copied")); got != 1 {
			t.Errorf("got %d running containers with the volume after the leader confirmed its owner, want 1", got)
		}
	})
}

func TestLeaderlessRestartKeepsPodsWithVolumesRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.assignVolumes(map[string]storage.NodeVolume{"v1": {Generation: 1, Replicas: []string{"n2"}}})
		w.putObject(newPod("a", withClaim("v1", nil)))
		stop := w.run()
		advance(time.Second)
		stop()
		w.synced = make(chan struct{})
		defer w.run()()
		advance(time.Hour)
		if got := w.running("a"); len(got) != 1 || w.driver.Starts(got[0].ID) != 1 {
			t.Errorf("containers = %+v, want the original one", got)
		}
	})
}

func TestLeaderlessRestartDoesNotStartReplacedPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		for range 100 { // advance the store index
			w.putObject(newPod("other", func(p *corev1.Pod) { p.Spec.NodeName = "n2" }))
		}
		w.putObject(newPod("new"))
		stop := w.run()
		advance(time.Second)
		stop()
		older := newWorld(t, containertest.RunForever) // the stale state on the agent's disk
		older.putObject(newPod("old"))
		older.driver = w.driver
		older.synced = make(chan struct{})
		defer older.run()()
		advance(time.Hour)
		if old, next := len(older.running("old")), len(older.running("new")); old != 0 || next != 1 {
			t.Errorf("got %d running containers of the replaced Pod and %d of the new Pod, want 0 and 1", old, next)
		}
		close(older.synced) // the leader's state still has the old Pod
		advance(time.Minute)
		if got := len(older.running("old")); got != 1 {
			t.Errorf("got %d running containers after reaching a leader, want 1", got)
		}
	})
}
