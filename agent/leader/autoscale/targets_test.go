package autoscale_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func TestScalesEveryWorkloadKind(t *testing.T) {
	t.Parallel()
	for kind, create := range map[string]func(*load){
		object.KindStatefulSet: func(l *load) { l.PutStatefulSet("web", 1, "v1") },
		object.KindReplicaSet:  func(l *load) { l.PutReplicaSet("web", 1, "v1") },
		object.KindReplicationController: func(l *load) {
			c := &corev1.ReplicationController{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "rc-web", Generation: 1}}
			c.Spec.Template = &corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "web"}},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "v1", ReadinessProbe: &corev1.Probe{}}}},
			}
			object.KindsByName[object.KindReplicationController].Default(c)
			l.Put(c)
		},
	} {
		t.Run(kind, func(t *testing.T) {
			underLoad(t, leadertest.ThreeNodes, func(l *load) {
				create(l)
				l.autoscale("web", "web", 1, 10, func(a *autoscalingv2.HorizontalPodAutoscaler) { a.Spec.ScaleTargetRef.Kind = kind })
				for _, step := range []struct {
					cores float64 // the target is half a core per Pod
					pods  int
				}{{1.9, 4}, {0.9, 2}} {
					l.set("web", step.cores)
					l.Sleep(90 * time.Second)
					if got := len(l.Pods()); got != step.pods {
						t.Errorf("%d Pods for %g cores, want %d\n%s", got, step.cores, step.pods, l.condition("web", autoscalingv2.AbleToScale))
					}
				}
			})
		})
	}
}

func TestScalesOnEveryTargetType(t *testing.T) {
	t.Parallel()
	type metric = autoscalingv2.MetricSpec
	for name, tt := range map[string]struct {
		change func(*metric)
		want   int32
	}{
		"cpu average": {func(m *metric) { m.Resource.Target = average("200m") }, 3},
		"memory average": {func(m *metric) {
			m.Resource.Name = corev1.ResourceMemory
			m.Resource.Target = average("80Mi")
		}, 2},
		"memory utilization": {func(m *metric) { m.Resource.Name = corev1.ResourceMemory }, 3},
		"container cpu": {func(m *metric) {
			*m = metric{Type: autoscalingv2.ContainerResourceMetricSourceType, ContainerResource: &autoscalingv2.ContainerResourceMetricSource{
				Name: corev1.ResourceCPU, Container: "main", Target: m.Resource.Target,
			}}
		}, 6},
	} {
		t.Run(name, func(t *testing.T) {
			underLoad(t, leadertest.ThreeNodes, func(l *load) {
				l.memory["web"] = 140 << 20
				l.set("web", 0.58)
				l.Deploy("web", 1, "web:1", leadertest.Requests("200m", "100Mi"), func(d *appsv1.Deployment) {
					if name == "container cpu" { // add a container that reports nothing
						s := &d.Spec.Template.Spec
						s.Containers = append(s.Containers, s.Containers[0])
						s.Containers[1].Name = "proxy"
					}
				})
				l.Settle()
				l.autoscale("web", "web", 1, 10, func(a *autoscalingv2.HorizontalPodAutoscaler) { tt.change(&a.Spec.Metrics[0]) })
				if got := l.replicas("web", 10*time.Second); len(got) < 2 || got[1] != tt.want {
					t.Errorf("the replicas were %v, want 1 and then %d", got, tt.want)
				}
			})
		})
	}
}
