package autoscale_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Traffic implements autoscale.Sampler. Connections arrive at a steady rate.
func (l *load) Traffic(_ context.Context, node string, services []string) ([]*skeinv1.ServiceTraffic, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	rate, counts := l.arrivals[node]
	if l.silent[node] || !counts {
		return nil, errors.New("no answer")
	}
	var out []*skeinv1.ServiceTraffic
	for _, s := range services {
		namespace, name, _ := strings.Cut(s, "/")
		total := rate * float64(time.Now().UnixMilli()%1e9) / 1000
		out = append(out, &skeinv1.ServiceTraffic{Namespace: namespace, Name: name, Begun: int64(total), Open: l.open})
	}
	return out, nil
}

// Requests implements autoscale.Sampler. For each connection, the Service named web gets two
// requests and the Ingress named web gets three.
func (l *load) Requests(ctx context.Context, node string, objects []string) (map[string]int64, error) {
	connections, err := l.Traffic(ctx, node, []string{"default/web"})
	if err != nil {
		return nil, err
	}
	out := map[string]int64{}
	for _, name := range objects {
		out[name] = connections[0].GetBegun() * map[string]int64{"default/Service/web": 2, "default/Ingress/web": 3}[name]
	}
	return out, nil
}

func TestScalesOnRequests(t *testing.T) {
	for kind, want := range map[string]int32{object.KindService: 4, object.KindIngress: 6} {
		t.Run(kind, func(t *testing.T) {
			underLoad(t, []string{"n1", "n2"}, func(l *load) {
				l.arrivals = map[string]float64{"n1": 29, "n2": 10}
				l.serveWeb()
				l.Put(&networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "ingress-web"}})
				l.Deploy("web", 1, "web:1")
				l.autoscale("web", "web", 0, 10, byTraffic(autoscaling.RequestsPerSecond, average("20")),
					func(a *autoscalingv2.HorizontalPodAutoscaler) { a.Spec.Metrics[0].Object.DescribedObject.Kind = kind })
				l.wantReplicas("web", 20*time.Second, 1, want)
				l.mu.Lock()
				l.arrivals = map[string]float64{"n1": 0, "n2": 0}
				l.mu.Unlock()
				l.wantReplicas("web", 3*time.Minute, want, 1) // metrics never remove the last Pod
			})
		})
	}
}

// byTraffic makes an autoscaler use a metric of the Service web.
func byTraffic(metric string, target autoscalingv2.MetricTarget) func(*autoscalingv2.HorizontalPodAutoscaler) {
	return func(a *autoscalingv2.HorizontalPodAutoscaler) {
		a.Spec.Metrics = []autoscalingv2.MetricSpec{{Type: autoscalingv2.ObjectMetricSourceType, Object: &autoscalingv2.ObjectMetricSource{
			DescribedObject: autoscalingv2.CrossVersionObjectReference{APIVersion: "v1", Kind: object.KindService, Name: "web"},
			Metric:          autoscalingv2.MetricIdentifier{Name: metric}, Target: target,
		}}}
	}
}

func average(value string) autoscalingv2.MetricTarget {
	q := resource.MustParse(value)
	return autoscalingv2.MetricTarget{Type: autoscalingv2.AverageValueMetricType, AverageValue: &q}
}

func (l *load) serveWeb() {
	l.Put(&corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "svc-web"},
		Spec:       corev1.ServiceSpec{ClusterIP: "10.96.0.7", Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 80}}},
	})
}

func TestScalesOnConnectionsOfAllNodes(t *testing.T) {
	underLoad(t, []string{"n1", "n2"}, func(l *load) {
		l.arrivals = map[string]float64{"n1": 30, "n2": 10}
		l.serveWeb()
		l.Deploy("web", 1, "web:1")
		l.autoscale("web", "web", 1, 10, byTraffic(autoscaling.ConnectionsPerSecond, average("10")))
		l.wantReplicas("web", 20*time.Second, 1, 4)
		if d := autoscaling.Decisions(l.autoscaler("web")); len(d) != 1 || !strings.HasPrefix(d[0].Why, "connections_per_second of service/web: 40 per Pod (target 10), needs 4.0 Pods") {
			t.Errorf("recorded decisions = %+v, want them to start with the scale-up and its reason", d)
		}
	})
}

// The load on a node is unknown, not zero, if the node does not respond or its build does not count
// connections.
func TestMissingConnectionsAreNotZero(t *testing.T) {
	underLoad(t, []string{"n1", "n2"}, func(l *load) {
		l.arrivals = map[string]float64{"n1": 0}
		l.open = 10
		l.serveWeb()
		l.Deploy("web", 4, "web:1")
		l.autoscale("web", "web", 1, 10, byTraffic(autoscaling.OpenConnections, average("10")))
		l.wantReplicas("web", 5*time.Minute, 4)
		if got := l.condition("web", autoscalingv2.AbleToScale); !strings.Contains(got, "open_connections of service/web: no metrics from n2") {
			t.Errorf("AbleToScale is %q, want it to report the missing metrics", got)
		}
		l.mu.Lock()
		l.arrivals["n2"] = 0
		l.mu.Unlock()
		if got := l.replicas("web", 3*time.Minute); got[len(got)-1] != 2 {
			t.Errorf("with both nodes reporting, got replicas %v, want them to end at 2", got)
		}
	})
}

// A Value target applies to all Pods together, excluding surge Pods.
func TestValueTargetIgnoresSurgePods(t *testing.T) {
	underLoad(t, []string{"n1", "n2"}, func(l *load) {
		l.arrivals = map[string]float64{"n1": 0, "n2": 0}
		l.open = 50
		l.serveWeb()
		slow := func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 20 }
		l.Deploy("web", 8, "web:1", slow)
		l.Settle()
		hundred := resource.MustParse("100")
		l.autoscale("web", "web", 1, 20, byTraffic(autoscaling.OpenConnections, autoscalingv2.MetricTarget{Type: autoscalingv2.ValueMetricType, Value: &hundred}))
		l.wantReplicas("web", 30*time.Second, 8)
		l.Deploy("web", 8, "web:2", slow)
		l.wantReplicas("web", 3*time.Minute, 8)
	})
}
