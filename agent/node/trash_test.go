package node

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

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
		w.putObject(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "uid-n1", Annotations: map[string]string{
			storage.AnnotationDeletedVolumes: `{"running":"1970-01-01T00:00:00Z","finished":"1970-01-01T00:00:00Z"}`,
		}}})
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
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "uid-n1", Annotations: map[string]string{
			storage.AnnotationDeletedVolumes: `{"copied":"9999-01-01T00:00:00Z","kept":"9999-01-01T00:00:00Z"}`,
			storage.AnnotationNodeVolumes:    `{"copied":{"claim":"default/a","generation":1,"copies":["n2"]},"kept":{"claim":"default/b","generation":1}}`,
		}}}
		w.putObject(node)
		defer w.run()()
		advance(2 * time.Minute)
		if trashed, err := w.volumes.Volumes(); err != nil || trashed["copied"] || !trashed["kept"] {
			t.Errorf("Volumes() = %v, %v, want only the unreplicated volume in the trash", trashed, err)
		}
		node = node.DeepCopy()
		node.Annotations[storage.AnnotationNodeVolumes] = `{"copied":{"claim":"default/a","generation":1}}`
		w.putObject(node)
		advance(2 * time.Minute)
		if trashed, err := w.volumes.Volumes(); err != nil || !trashed["copied"] {
			t.Errorf("after replication: Volumes() = %v, %v, want the volume in the trash", trashed, err)
		}
	})
}
