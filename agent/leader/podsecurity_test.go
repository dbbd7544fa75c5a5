package leader_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object/podsecurity"
)

func TestControllersEnforcePodSecurity(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default", UID: "default", Labels: map[string]string{podsecurity.LabelEnforce: "restricted"}}}
		podsecurity.SetActive(ns, true)
		w.Put(ns)
		w.Deploy("web", 2, "app:v1")
		w.PutStatefulSet("db", 1, "app:v1")
		w.PutDaemonSet("logs", "app:v1")
		w.PutReplicaSet("plain", 1, "app:v1")
		w.PutJob("once", "app:v1")
		w.Sleep(10 * time.Second)
		if got := len(w.Pods()); got != 0 {
			t.Errorf("got %d Pods, want none", got)
		}
		for _, name := range []string{"web", "db", "logs", "plain", "once"} {
			if got := w.Events(name)["FailedCreate"]; got != 1 {
				t.Errorf("got %d FailedCreate Events for %s, want 1", got, name)
			}
		}
		if c := deployment.ConditionOf(w.Deployment("web").Status.Conditions, appsv1.DeploymentReplicaFailure); c == nil || !strings.Contains(c.Message, "violates PodSecurity") {
			t.Errorf("ReplicaFailure = %v, want the violation", c)
		}

		podsecurity.SetActive(ns, false)
		w.Put(ns)
		w.Sleep(time.Minute)
		if got := len(w.Pods()); got != 8 {
			t.Errorf("got %d Pods under an inactive label, want 8", got)
		}
	})
}
