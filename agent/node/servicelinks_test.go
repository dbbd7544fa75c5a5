package node

import (
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

func TestOnlyPodsWithTokenGetAPIVariables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.putObject(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "kubernetes", UID: "api", Labels: networking.APIServiceLabels()}})
		w.putObject(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "web"}})
		worker := &podWorker{node: w.newNode()}
		for _, tt := range []struct {
			name string
			pod  *corev1.Pod
			want []string
		}{
			{"no token", newPod("a"), []string{"web"}},
			{"token", newPod("a", podspec.SetTokenMounted), []string{"kubernetes", "web"}},
			{"other namespace", newPod("a", podspec.SetTokenMounted, func(p *corev1.Pod) { p.Namespace = "shop" }), []string{"kubernetes"}},
			{"no service links", newPod("a", podspec.SetTokenMounted, func(p *corev1.Pod) { p.Spec.EnableServiceLinks = new(false) }), []string{"kubernetes"}},
		} {
			services, err := worker.services(tt.pod)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, s := range services {
				got = append(got, s.Name)
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("%s: Services (-want +got):\n%s", tt.name, diff)
			}
		}
	})
}
