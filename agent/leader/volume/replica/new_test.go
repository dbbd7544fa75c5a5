package replica_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A Pod may start, write and exit before the leader syncs its volume.
func TestVolumeOnDiskIsNotNew(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		w.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		v := w.VolumeOf("data")
		owner := w.VolumeNode("data")
		metav1.SetMetaDataAnnotation(&v.ObjectMeta, storage.AnnotationVolumeNew, "true")
		w.Put(v)
		w.Settle()
		if w.VolumeOf("data").Annotations[storage.AnnotationVolumeNew] == "" {
			t.Fatal("volume stopped being new without a Pod or a node report")
		}
		if _, err := w.Leader().PlaceVolumes(owner, reports.Places{Own: map[string]int64{v.Name: 1}}); err != nil {
			t.Fatal(err)
		}
		w.Settle()
		if got := w.VolumeOf("data").Annotations[storage.AnnotationVolumeNew]; got != "" {
			t.Errorf("volume is on disk but still marked as new: %q", got)
		}
	})
}
