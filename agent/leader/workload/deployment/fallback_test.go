package deployment_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

func TestPulledImageThatRanOnDataIsKept(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		mount       func(*appsv1.Deployment)
		pushed      bool
		image, want string
	}{
		"writes":        {withHostPath(false), false, "web:crash", "web:crash"},
		"only reads":    {withHostPath(true), false, "web:crash", "web:v1"},
		"pushed":        {withHostPath(false), true, "web:crash", "web:v1"},
		"never started": {withHostPath(false), false, "web:missing", "web:v1"},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				if tt.pushed {
					w.PushImages("web:v1", tt.image)
				}
				w.Deploy("web", 1, "web:v1", tt.mount)
				w.Settle()

				w.Deploy("web", 1, tt.image, tt.mount, leadertest.ProgressDeadline(60))
				w.Sleep(2 * time.Minute)
				wantImages(w, "after the failure", map[string]int{tt.want: 1})

				explained := strings.Contains(fmt.Sprint(w.Deployment("web").Status.Conditions), "has run on the data")
				if kept := tt.want == tt.image; explained != kept {
					t.Errorf("the conditions are %v", w.Deployment("web").Status.Conditions)
				}
			})
		})
	}
}

func TestRestoredVersionIsNotRolledBack(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1", withHostPath(false))
		w.Settle()
		w.EditDeployment("web", func(d *appsv1.Deployment) {
			d.Annotations = map[string]string{backup.AnnotationStoppedReplicas: "1"}
			d.Spec.Replicas = new(int32(0))
		})
		w.Settle()

		w.Deploy("web", 1, "web:missing", withHostPath(false), leadertest.ProgressDeadline(60))
		w.Sleep(2 * time.Minute)

		wantImages(w, "after the failure", map[string]int{"web:missing": 1})
	})
}
