package apps

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

func TestExplainDaemonSetReportsTaint(t *testing.T) {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n3"}}
	node.Spec.Taints = []corev1.Taint{{Key: "dedicated", Value: "x", Effect: corev1.TaintEffectNoSchedule}}
	for name, tt := range map[string]struct {
		spec     corev1.PodSpec
		reported bool
	}{
		"not tolerated":     {corev1.PodSpec{}, true},
		"different value":   {corev1.PodSpec{Tolerations: []corev1.Toleration{{Key: "dedicated", Value: "y"}}}, true},
		"tolerated":         {corev1.PodSpec{Tolerations: []corev1.Toleration{{Key: "dedicated", Operator: corev1.TolerationOpExists}}}, false},
		"node not selected": {corev1.PodSpec{NodeSelector: map[string]string{"disk": "ssd"}}, false},
	} {
		d := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Name: "agent"}}
		d.Spec.Template.Spec = tt.spec
		d.Status.DesiredNumberScheduled = 2
		e := &kind.Explanation{Object: "daemonset/agent", Now: time.Unix(100, 0)}
		explainDaemonSet(e, d, fakeFacts{nodes: []*corev1.Node{node}})
		if text := flatten(e); strings.Contains(text, "does not run on n3: taint dedicated=x:NoSchedule") != tt.reported {
			t.Errorf("%s: want taint reported = %v, got: %s", name, tt.reported, text)
		}
	}
}

func TestExplainDaemonSetPodOnTaintedNode(t *testing.T) {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}}
	node.Spec.Taints = []corev1.Taint{{Key: "team", Value: "x", Effect: corev1.TaintEffectNoSchedule}}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "agent-b"}, Spec: corev1.PodSpec{NodeName: "n2"}}
	e := &kind.Explanation{}
	explainTaint(e, &appsv1.DaemonSet{}, node, []*corev1.Pod{pod})
	if text := flatten(e); !strings.Contains(text, "pod/agent-b on n2 is not updated: taint team=x:NoSchedule") {
		t.Errorf("explanation does not report the Pod on the tainted node: %s", text)
	}
}

// A patch that changes only the strategy type leaves the defaults of the previous type in the
// object.
func TestDaemonSetOnDeleteDropsRollingUpdate(t *testing.T) {
	d := &appsv1.DaemonSet{}
	labels := map[string]string{"app": "agent"}
	d.Spec.Selector = &metav1.LabelSelector{MatchLabels: labels}
	d.Spec.Template.Labels = labels
	defaultDaemonSet(d)
	d.Spec.UpdateStrategy.Type = appsv1.OnDeleteDaemonSetStrategyType
	defaultDaemonSet(d)
	if d.Spec.UpdateStrategy.RollingUpdate != nil {
		t.Errorf("RollingUpdate = %+v, want nil", d.Spec.UpdateStrategy.RollingUpdate)
	}
	var p schema.Problems
	validateDaemonSet(&p, d)
	if len(p.List) > 0 {
		t.Errorf("unexpected validation errors: %+v", p.List)
	}
}

func TestStatefulSetTextCountsOutdatedPods(t *testing.T) {
	two, three := int32(2), int32(3)
	for want, strategy := range map[string]appsv1.StatefulSetUpdateStrategy{
		"3 of 3 available, 2 outdated and replaced only when deleted (OnDelete)": {Type: appsv1.OnDeleteStatefulSetStrategyType},
		"3 of 3 available, 2 outdated and held back by the partition":            {RollingUpdate: &appsv1.RollingUpdateStatefulSetStrategy{Partition: &two}},
		"3 of 3 available, 1 of 3 updated":                                       {},
	} {
		s := &appsv1.StatefulSet{Status: appsv1.StatefulSetStatus{Replicas: 3, AvailableReplicas: 3, UpdatedReplicas: 1}}
		s.Spec.Replicas = &three
		s.Spec.UpdateStrategy = strategy
		if got := StatefulSetText(s); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
