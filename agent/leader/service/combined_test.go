package service_test

import (
	"strconv"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

func TestServiceEndpointsFollowSlices(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		key := state.Key{Kind: object.KindServiceEndpoints, Namespace: "default", Name: "web"}
		read := func() *object.Endpoints {
			w.Sleep(2 * time.Second)
			return leadertest.Decode[networking.ServiceEndpoints](w, leadertest.MustGet(w, key)).Endpoints()
		}
		s := &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "service", Labels: map[string]string{"team": "shop"}},
			Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 80}}},
		}
		object.Default(s)
		w.Put(s)
		if e := read(); len(e.Subsets) != 0 || e.Labels["team"] != "shop" {
			w.T.Errorf("without Pods: %+v", e)
		}
		w.Deploy("web", 2, "web:v1")
		w.Settle()
		for i, p := range w.Pods() {
			p.Status.PodIP = "10.64.0." + strconv.Itoa(i+1)
			w.Put(p)
		}
		if e := read(); len(e.Subsets) != 1 || len(e.Subsets[0].Addresses) != 2 || e.Subsets[0].Addresses[0].TargetRef.Kind != object.KindPod {
			w.T.Errorf("with two Pods: %+v", e)
		}
		w.StopLeader()
		w.Delete(object.KeyOf(s))
		w.StartLeader()
		w.Sleep(2 * time.Second)
		if w.Count(key.Kind) != 0 {
			w.T.Error("the ServiceEndpoints of a deleted Service remain")
		}
	})
}
