package deployment_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/mountopts"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// withAnonymousVolume returns an option that makes a Deployment a Compose service with the claim data.
// A shared volume is one with "writers: many".
func withAnonymousVolume(shared bool) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		leadertest.MountClaims("data")(d)
		d.Spec.Template.Annotations = map[string]string{object.AnnotationImageDigests: "{}"}
		if !shared {
			d.Spec.Template.Annotations[mountopts.Annotation] = "data:per-replica"
		}
	}
}

func TestReturnToPerReplicaVolumeKeepsClaim(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		image string
		undo  bool
	}{
		"undo":               {"web:v2", true},
		"automatic rollback": {"web:minute", false},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.PutClaim("data", corev1.ReadWriteOnce)
				w.Watch(func(*logv1.Txn) {
					for _, p := range w.Pods() {
						if claim := p.Spec.Volumes[0].PersistentVolumeClaim.ClaimName; claim != "data" {
							t.Errorf("pod %s uses the claim %s, want data", p.Name, claim)
						}
					}
				})

				w.PushImages("web:v1", tt.image)
				w.Deploy("web", 1, "web:v1", leadertest.Recreate, withAnonymousVolume(false))
				w.Sleep(10 * time.Second)
				w.Deploy("web", 1, tt.image, leadertest.Rolling(1, 0), withAnonymousVolume(true))
				w.Sleep(10 * time.Second)
				wantImages(w, "after the update", map[string]int{tt.image: 1})

				if tt.undo {
					w.Deploy("web", 1, "web:v1", leadertest.Rolling(1, 0), withAnonymousVolume(false))
				}
				w.Sleep(5 * time.Minute)
				wantImages(w, "at the end", map[string]int{"web:v1": 1})
			})
		})
	}
}
