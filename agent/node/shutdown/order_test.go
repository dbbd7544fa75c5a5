package shutdown

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func meta(app string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "shop", Name: app, Labels: map[string]string{"app": app}}
}

// testPod returns a Pod for "NAME", "NAME+claim", "NAME+daemon" or "NAME+critical".
func testPod(text string) *corev1.Pod {
	name, trait, _ := strings.Cut(text, "+")
	pod := &corev1.Pod{ObjectMeta: meta(name)}
	switch trait {
	case "claim":
		pod.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{}}}}
	case "daemon":
		pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "DaemonSet", Name: name, Controller: new(true)}}
	case "critical":
		pod.Spec.PriorityClassName = "system-node-critical"
	}
	return pod
}

func TestStages(t *testing.T) {
	for name, tt := range map[string]struct {
		pods      string
		dependsOn map[string]string
		want      string
	}{
		"no dependencies":      {"logs+daemon db+claim dns+critical web api", nil, "web api | db | logs dns"},
		"chain":                {"db+claim api+claim web logs+daemon", map[string]string{"web": "api", "api": "cache,db:restart"}, "web | api | db | logs"},
		"through another node": {"db+claim worker+claim", map[string]string{"worker": "api", "api": "db"}, "worker | db"},
		"stateless dependency": {"cache app+claim", map[string]string{"app": "cache"}, "app | cache"},
		"dependent daemon":     {"db+claim proxy+daemon", map[string]string{"proxy": "db"}, "proxy | db"},
		"cycle":                {"a b", map[string]string{"a": "b", "b": "a"}, "b | a"},
	} {
		t.Run(name, func(t *testing.T) {
			var pods []*corev1.Pod
			for text := range strings.FieldsSeq(tt.pods) {
				pods = append(pods, testPod(text))
			}
			dependents := Dependents{}
			for app, list := range tt.dependsOn {
				workload := meta(app)
				workload.Annotations = map[string]string{annotationDependsOn: list}
				dependents.Add(&workload)
			}
			var got []string
			for _, stage := range Stages(pods, dependents) {
				got = append(got, "|")
				for _, pod := range stage {
					got = append(got, pod.Name)
				}
			}
			if got := strings.Join(got[1:], " "); got != tt.want {
				t.Errorf("stages = %s, want %s", got, tt.want)
			}
		})
	}
}

func TestShare(t *testing.T) {
	const s = time.Second
	for _, tt := range []struct {
		later []time.Duration
		want  time.Duration
	}{
		{nil, 120 * s},
		{[]time.Duration{10 * s, 30 * s}, 80 * s},
		{[]time.Duration{time.Hour}, 60 * s},
		{[]time.Duration{1<<63 - 1, 1<<63 - 1}, 40 * s},
	} {
		if got := Share(120*s, tt.later); got != tt.want {
			t.Errorf("Share(2m, %v) = %v, want %v", tt.later, got, tt.want)
		}
	}
}
