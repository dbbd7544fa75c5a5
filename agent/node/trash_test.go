package node

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/volume"
)

func TestDeletedVolumeIsKeptWhileInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		for _, id := range []string{"running", "finished"} {
			if _, err := w.volumes.Persistent(t.Context(), "uid-"+id, "c", 0, volume.Persistent{ID: id, New: true}, ""); err != nil {
				t.Fatal(err)
			}
			w.putObject(newPod(id, func(p *corev1.Pod) {
				if err := core.SetPodVolumes(p, map[string]core.PodVolume{"data": {ID: id}}); err != nil {
					t.Fatal(err)
				}
				if id == "finished" {
					p.Status.Phase = corev1.PodSucceeded
				}
			}))
		}
		assignment := storage.NewVolumeAssignment("n1", "uid-n1")
		assignment.Deleted = map[string]time.Time{"running": time.Unix(0, 0), "finished": time.Unix(0, 0)}
		w.putObject(assignment)
		defer w.run()()
		advance(2 * time.Minute)
		remaining, err := w.volumes.Volumes()
		if _, ok := remaining["running"]; err != nil || len(remaining) != 1 || !ok {
			t.Errorf("Volumes() = %v, %v, want only the running Pod's volume", remaining, err)
		}
	})
}

// Replication reads from the volume's directory, so the volume stays out of the trash until it has
// been replicated.
func TestDeletedVolumeIsTrashedAfterReplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		for _, id := range []string{"copied", "kept"} {
			if _, err := w.volumes.Persistent(t.Context(), "uid-"+id, "c", 0, volume.Persistent{ID: id, New: true}, ""); err != nil {
				t.Fatal(err)
			}
		}
		nextYear := time.Now().AddDate(1, 0, 0)
		assignment := storage.NewVolumeAssignment("n1", "uid-n1")
		assignment.Deleted = map[string]time.Time{"copied": nextYear, "kept": nextYear}
		assignment.Volumes = map[string]storage.NodeVolume{
			"copied": {Claim: "default/a", Generation: 1, Replicas: []string{"n2"}},
			"kept":   {Claim: "default/b", Generation: 1},
		}
		w.putObject(assignment)
		defer w.run()()
		advance(2 * time.Minute)
		if trashed, err := w.volumes.Volumes(); err != nil || trashed["copied"] || !trashed["kept"] {
			t.Errorf("Volumes() = %v, %v, want only the unreplicated volume in the trash", trashed, err)
		}
		assignment.Volumes = map[string]storage.NodeVolume{"copied": {Claim: "default/a", Generation: 1}}
		w.putObject(assignment)
		advance(2 * time.Minute)
		if trashed, err := w.volumes.Volumes(); err != nil || !trashed["copied"] {
			t.Errorf("after replication: Volumes() = %v, %v, want the volume in the trash", trashed, err)
		}
	})
}

func TestUndeletedVolumeLeavesTheTrashWithoutAPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		if _, err := w.volumes.Persistent(t.Context(), "uid", "c", 0, volume.Persistent{ID: "v", New: true}, ""); err != nil {
			t.Fatal(err)
		}
		assignment := storage.NewVolumeAssignment("n1", "uid-n1")
		assignment.Volumes = map[string]storage.NodeVolume{"v": {Claim: "default/a"}}
		defer w.run()()

		for _, deleted := range []map[string]time.Time{{"v": time.Now().AddDate(1, 0, 0)}, nil} {
			assignment.Deleted = deleted
			w.putObject(assignment)
			advance(2 * time.Minute)
			if trashed, err := w.volumes.Volumes(); err != nil || trashed["v"] != (deleted != nil) {
				t.Errorf("with the deleted volumes %v, Volumes() = %v, %v", deleted, trashed, err)
			}
		}
	})
}
