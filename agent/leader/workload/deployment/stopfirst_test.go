package deployment_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// withHostPath returns an option that mounts a host directory in a Deployment's Pods.
func withHostPath(readOnly bool) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		spec := &d.Spec.Template.Spec
		spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/data"}}}}
		spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data", ReadOnly: readOnly}}
	}
}

func onPort(number int32) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		d.Spec.Template.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: number}}
	}
}

func TestWritableHostPathStopsFirst(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("db", 2, "db:v1", leadertest.Rolling(1, 0), withHostPath(false))
		w.Settle()
		w.Watch(func(*logv1.Txn) {
			if got := len(w.Store.List(object.KindPod, "default", "")); got > 2 {
				t.Errorf("got %d Pods including terminating ones, want at most 2", got)
			}
		})
		w.Deploy("db", 2, "db:v2", leadertest.Rolling(1, 0), withHostPath(false))
		for range 5 {
			w.Settle()
		}
		w.WantComplete("db", 2)
		w.WantOnlyImage("db:v2")
		if got := w.Events("db"); got["StopFirst"] != 1 {
			t.Errorf("events = %v, want one StopFirst", got)
		}
	})
}

func TestReadOnlyHostPathStartsFirst(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 2, "web:v1", leadertest.Rolling(1, 0), withHostPath(true))
		w.Settle()
		w.EnforceBounds(3, 2)
		w.Deploy("web", 2, "web:v2", leadertest.Rolling(1, 0), withHostPath(true))
		w.Settle()
		w.Settle()
		w.WantComplete("web", 2)
	})
}

func TestRolloutWithHostPortOnEveryNode(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0), onPort(8080))
		w.Settle()
		w.WantComplete("web", 3)
		w.EnforceBounds(4, 2)
		w.Deploy("web", 3, "web:v2", leadertest.Rolling(1, 0), onPort(8080))
		for range 10 {
			w.Settle()
		}
		w.WantComplete("web", 3)
		w.WantOnlyImage("web:v2")
	})
}

func TestCanaryGetsHostPort(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		canary := annotated(object.AnnotationCanary, "1")
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0), onPort(8080), canary)
		w.Settle()
		w.EnforceBounds(4, 2)
		w.Deploy("web", 3, "web:v2", leadertest.Rolling(1, 0), onPort(8080), canary)
		w.Sleep(10 * time.Second)
		wantImages(w, "initially", map[string]int{"web:v1": 2, "web:v2": 1})
		w.WantProgress("initially", object.ReasonCanary)
		w.Deploy("web", 3, "web:v3", leadertest.Rolling(1, 0), onPort(8080), canary)
		w.Sleep(10 * time.Second)
		wantImages(w, "then", map[string]int{"web:v1": 2, "web:v3": 1})
		promote(w, "web")
		w.Sleep(10 * time.Second)
		wantImages(w, "at the end", map[string]int{"web:v3": 3})
	})
}

func TestNoStopFirstForOtherDeploymentsHostPort(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("other", 3, "other:v1", onPort(9090))
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0), onPort(8080))
		w.Settle()
		w.EnforceBounds(7, 6)
		w.Deploy("web", 3, "web:v2", leadertest.Rolling(1, 0), onPort(9090))
		for range 5 {
			w.Settle()
		}
		if s := w.Deployment("web").Status; s.AvailableReplicas != 3 {
			t.Errorf("available Pods = %d, want the 3 old ones", s.AvailableReplicas)
		}
	})
}
