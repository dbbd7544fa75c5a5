package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/volume"
)

// hungNFS is a volume store whose NFS server never responds.
type hungNFS struct{ volumeStore }

// volumeStore is an alias that lets a struct embed Volumes. A field named Volumes would hide the
// method of the same name.
type volumeStore = Volumes

func (hungNFS) Manual(ctx context.Context, _, _ string, _ int, _ volume.Manual, _ string) (string, error) {
	<-ctx.Done()
	return "", context.Cause(ctx)
}

func TestDeletePodWithHungMount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		defer w.runNode(w.newNode(func(c *Config) { c.Volumes = hungNFS{c.Volumes} }))()
		w.sendSources(&skeinv1.SourcesResponse{Policy: &skeinv1.NamespacePolicy{Namespace: "default", Allows: []string{core.AnnotationNFS}}})
		nfs := corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "files.example.com", Path: "/srv"}}
		w.putObject(newPod("a", withVolumes(corev1.Volume{Name: "files", VolumeSource: nfs})))
		advance(time.Second)
		w.putObject(newPod("b"))
		advance(10 * time.Second)
		if a, b := len(w.running("a")), len(w.running("b")); a != 0 || b != 1 {
			t.Fatalf("got %d running containers with the hung mount and %d without, want 0 and 1", a, b)
		}
		w.delete("a", 30)
		advance(5 * time.Second)
		if w.get("a") != nil {
			t.Error("the Pod still exists")
		}
	})
}
