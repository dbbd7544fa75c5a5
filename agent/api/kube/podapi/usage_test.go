package podapi_test

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	quantity "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	metricsv1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/resource"
)

func request(namespace, name, selector string) resource.Request {
	return resource.Request{Namespace: namespace, Name: name, Labels: must(labels.Parse(selector)), Fields: fields.Everything()}
}

func TestPodUsage(t *testing.T) {
	f := newFixture(t)
	f.putPod("db", func(p *corev1.Pod) { p.Namespace = "data" })
	f.putPod("stopped", func(*corev1.Pod) {})
	for _, c := range []struct {
		req  resource.Request
		want []string
	}{
		{request("", "", ""), []string{"db 1 1Gi", "web 250m 3Mi"}},
		{request("default", "", ""), []string{"web 250m 3Mi"}},
		{request("", "", "app=db"), []string{"db 1 1Gi"}},
	} {
		var got []string
		for _, p := range must(f.resources["pods"].List(t.Context(), c.req)).(*metricsv1.PodMetricsList).Items {
			got = append(got, fmt.Sprint(p.Name, " ", p.Containers[0].Usage.Cpu(), " ", p.Containers[0].Usage.Memory()))
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("usage for %+v (-want +got):\n%s", c.req, diff)
		}
	}
	if _, err := f.resources["pods"].Get(t.Context(), request("default", "stopped", "")); !apierrors.IsNotFound(err) {
		t.Errorf("usage of a Pod without running containers: %v, want NotFound", err)
	}
}

type gossip struct{ backend.Peers }

func (gossip) Health() map[string]backend.Health {
	return map[string]backend.Health{"n1": {State: "dead"}, "n2": {State: "alive", CPU: 0.25, Memory: 0.5}}
}

func TestNodeUsage(t *testing.T) {
	f := newFixture(t)
	f.Backend.Cfg.Peers = gossip{}
	f.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2"}, Status: corev1.NodeStatus{
		Capacity: corev1.ResourceList{corev1.ResourceCPU: quantity.MustParse("2"), corev1.ResourceMemory: quantity.MustParse("4Gi")},
	}})
	var got []string
	for _, n := range must(f.resources["nodes"].List(t.Context(), request("", "", ""))).(*metricsv1.NodeMetricsList).Items {
		got = append(got, fmt.Sprint(n.Name, " ", n.Usage.Cpu(), " ", n.Usage.Memory()))
	}
	if diff := cmp.Diff([]string{"n2 500m 2Gi"}, got); diff != "" {
		t.Errorf("usage (-want +got):\n%s", diff)
	}
}
