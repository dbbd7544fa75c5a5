package binding_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestOversizedClaimMessage(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) { cfg.VolumeUsage = emptyDisks(6 << 30) })
		w.StartLeader()
		// The leader measures only disks that have a volume. Each of these reserves 1 GiB.
		for _, node := range []string{"n1", "n2"} {
			w.PutClaim(node, corev1.ReadWriteOnce)
			w.Deploy(node, 1, "db:v1", leadertest.MountClaims(node), func(d *appsv1.Deployment) {
				d.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: node}
			})
		}
		w.Advance(2 * time.Minute)

		c := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
		c.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
		c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1000Ti")}
		w.Put(c)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		if why := w.UnschedulableMessage(); !strings.Contains(why, "default/data requests 1000Ti, most free 5Gi on n1") {
			t.Errorf("got message %q, want the claim's size and the most free space", why)
		}
	})
}

func TestVolumesDoNotOvercommitDisk(t *testing.T) {
	for _, mode := range []storagev1.VolumeBindingMode{storagev1.VolumeBindingImmediate, storagev1.VolumeBindingWaitForFirstConsumer} {
		for _, together := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/together=%v", mode, together), func(t *testing.T) {
				leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
					w.EditNode("n1", func(n *corev1.Node) {
						n.Status.Allocatable[corev1.ResourceEphemeralStorage] = resource.MustParse("100Gi")
					})
					w.StopLeader()
					w.Configure(func(cfg *leader.Config) { // other files use the rest
						cfg.DiskFree = func(string) (int64, bool) { return 3500 << 20, true }
					})
					w.StartLeader()
					class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "class", UID: "c"}, Provisioner: "x", VolumeBindingMode: &mode}
					object.Default(class)
					w.Put(class)
					if together {
						w.StopLeader()
					}
					for _, name := range []string{"a", "b", "c", "d", "e"} {
						putClassClaim(w, name, "class") // 1 GiB
						w.Deploy(name, 1, "db:v1", leadertest.MountClaims(name))
						if !together {
							w.Settle()
						}
					}
					if together {
						w.StartLeader()
					}
					w.Advance(30 * time.Second)
					if got := len(w.Store.List(object.KindPersistentVolume, "", "")); got != 3 {
						t.Errorf("got %d volumes, want 3", got)
					}
				})
			})
		}
	}
}

// emptyDisks reports an empty disk of this many bytes for every node.
type emptyDisks int64

func (size emptyDisks) VolumeUsage(context.Context, string, map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	return &skeinv1.VolumeUsageResponse{DiskBytes: int64(size), FreeBytes: int64(size)}, nil
}
