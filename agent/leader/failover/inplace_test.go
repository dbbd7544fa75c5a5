package failover_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/failover"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// inPlaceOnN3 gives a service a bind mount.
func inPlaceOnN3(path string) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		onlyOnN3(d)
		template := &d.Spec.Template
		metav1.SetMetaDataAnnotation(&template.ObjectMeta, inplace.Annotation, inplace.Mounts{Paths: map[string]string{"v": path}}.String())
		template.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}}}
	}
}

func placeOnN3(w *leadertest.World, project string, paths ...string) {
	spec := inplace.Spec{Node: "n3", Directory: "/srv/shop"}
	for _, path := range paths {
		spec.Paths = append(spec.Paths, inplace.Path{Path: path})
	}
	w.Put(&placement.ProjectPlacement{ObjectMeta: metav1.ObjectMeta{Namespace: project, Name: inplace.Name, UID: types.UID(project)}, Spec: spec})
}

func TestFixForAServiceInPlaceConvertsItsPaths(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		placeOnN3(w, "default", "/srv/shop/pg data", "/dev/dri")
		w.Deploy("db", 1, "db:v1", inPlaceOnN3("/srv/shop/pg data"))
		w.Deploy("video", 1, "app:v1", inPlaceOnN3("/dev/dri"))
		w.Advance(time.Minute)

		const command = "skein volume mirror '/srv/shop/pg data' -n default"
		want := map[string]string{"db": command, "video": ""}
		workloads := w.Predict("n3").GetWorkloads()
		if len(workloads) != len(want) {
			t.Fatalf("got the workloads %v", workloads)
		}
		for _, got := range workloads {
			if name := got.GetObject().GetName(); got.GetFix() != want[name] {
				t.Errorf("the fix for %s is %q, want %q", name, got.GetFix(), want[name])
			}
		}

		if got := w.CheckSurvival(failover.SurvivalRequest{Objects: deployments("db")}); got.GetFix() != `run "`+command+`"` {
			t.Errorf("got %v, want the command %s", got, command)
		}
	})
}

func TestNoFixConvertsAPathThatWouldBeRefused(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		placeOnN3(w, "default", "/srv/media", "/srv/shop/data", "/srv/shop/data/uploads")
		placeOnN3(w, "downloads", "/srv/media/new")
		w.Deploy("player", 1, "app:v1", inPlaceOnN3("/srv/media"))
		w.Deploy("web", 1, "app:v1", inPlaceOnN3("/srv/shop/data"))
		w.Deploy("thumbnails", 1, "app:v1", inPlaceOnN3("/srv/shop/data/uploads"))
		w.Advance(time.Minute)

		got := map[string]string{}
		for _, workload := range w.Predict("n3").GetWorkloads() {
			got[workload.GetObject().GetName()] = workload.GetFix()
		}
		want := map[string]string{"player": "", "web": "skein volume mirror /srv/shop/data -n default", "thumbnails": ""}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("fixes (-want +got):\n%s", diff)
		}
	})
}
