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

func TestDeletedDataStaysWhileAPodRunsWithIt(t *testing.T) {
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
		pass(2 * time.Minute)
		left, err := w.volumes.Volumes()
		if _, runs := left["running"]; err != nil || len(left) != 1 || !runs {
			t.Errorf("there is %v, %v, want the data of the Pod that runs", left, err)
		}
	})
}

// A copy is read from the volume's own folder, so the data waits for that outside of the bin.
func TestDeletedDataGoesIntoTheBinOnceItIsCopied(t *testing.T) {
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
		pass(2 * time.Minute)
		if in, err := w.volumes.Volumes(); err != nil || in["copied"] || !in["kept"] {
			t.Errorf("in the bin are %v, %v", in, err)
		}
		node = node.DeepCopy()
		node.Annotations[storage.AnnotationNodeVolumes] = `{"copied":{"claim":"default/a","generation":1}}`
		w.putObject(node)
		pass(2 * time.Minute)
		if in, err := w.volumes.Volumes(); err != nil || !in["copied"] {
			t.Errorf("once it is copied the bin has %v, %v", in, err)
		}
	})
}
