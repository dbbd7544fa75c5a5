package connect_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// putQuotaBlockedSet stores rs/w with two ready Pods, three that a quota blocks, and one that is
// pending for another reason.
func putQuotaBlockedSet(w *apitest.World) {
	w.T.Helper()
	rs := &appsv1.ReplicaSet{ObjectMeta: inDefault("w"), Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(6))}}
	readyPods(w, rs, 2)
	for i, message := range []string{"the quota is full", "the quota is full", "the quota is full", "0/1 nodes fit"} {
		p := &corev1.Pod{ObjectMeta: inDefault(fmt.Sprint("waits-", i))}
		p.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(rs)}
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: message}}
		w.Put(p)
	}
	w.Server.Cfg.Refusal = func(state.Key) (*scheduling.Refusal, bool) {
		return &scheduling.Refusal{Reasons: []scheduling.Reason{{Filter: scheduling.OverQuota, Detail: "the quota is full"}}, Change: "raise it to 3"}, true
	}
}

func TestExplainGroupsPendingPods(t *testing.T) {
	w := apitest.New(t)
	putQuotaBlockedSet(w)
	text, _ := w.Explain("rs", "w")
	wantText(w, text, "3 Pods are pending for this reason: this one and pod/waits-1, pod/waits-2 Smallest fix to schedule one of these Pods: raise it to 3")
	wantExplanation(w, "pod", "waits-0", "Smallest fix: raise it to 3")
}

func TestExplainAutoscalerShortfall(t *testing.T) {
	w := apitest.New(t)
	putQuotaBlockedSet(w)
	a := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: inDefault("w")}
	a.UID = "hpa"
	a.Spec.ScaleTargetRef = autoscalingv2.CrossVersionObjectReference{Kind: "ReplicaSet", Name: "w"}
	a.Spec.MinReplicas = new(int32(1))
	a.Spec.MaxReplicas = 10
	a.Status.CurrentReplicas = 6
	a.Spec.Metrics = []autoscalingv2.MetricSpec{{Resource: &autoscalingv2.ResourceMetricSource{
		Name: corev1.ResourceCPU, Target: autoscalingv2.MetricTarget{AverageUtilization: new(int32(50))},
	}}}
	a.Status.CurrentMetrics = []autoscalingv2.MetricStatus{{Resource: &autoscalingv2.ResourceMetricStatus{
		Name: corev1.ResourceCPU, Current: autoscalingv2.MetricValueStatus{AverageUtilization: new(int32(48))},
	}}}
	w.Put(a)
	text, _ := w.Explain("hpa", "w")
	wantText(w, text, "at 6 replicas (range 1 to 10); 2 of 6 ready pod/waits-0 has been waiting for a node")
	wantText(w, text, "The Pod is pending: the quota is full 3 Pods are pending")

	out, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "hpa", Name: "w"}})
	if err != nil {
		t.Fatal(err)
	}
	wantText(w, out.GetText(), `Replicas: 6 (min 1, max 10); 2 ready (run "skein explain hpa/w" for details) Metric: cpu: 48% per Pod (target 50%) Events:`)
}

func TestExplainAutoscalerNamesHungDisk(t *testing.T) {
	w := apitest.New(t)
	putNode(w, "n1", corev1.ConditionTrue, "")
	slowDisk(w, "n1", core.ReasonDiskHangs)
	rs := &appsv1.ReplicaSet{ObjectMeta: inDefault("w"), Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(2))}}
	readyPods(w, rs, 1)
	p := &corev1.Pod{ObjectMeta: inDefault("starts"), Spec: corev1.PodSpec{NodeName: "n1"}}
	p.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(rs)}
	w.Put(p)
	a := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: inDefault("w")}
	a.UID = "hpa"
	a.Status.CurrentReplicas = 2
	a.Spec.ScaleTargetRef = autoscalingv2.CrossVersionObjectReference{Kind: "ReplicaSet", Name: "w"}
	w.Put(a)
	wantExplanation(w, "hpa", "w", "node n1, which runs pod/starts: its disk is not responding")
}

func TestNodePodCountExcludesFinishedPods(t *testing.T) {
	w := apitest.New(t)
	putNode(w, "n2", corev1.ConditionTrue, "")
	for _, phase := range []corev1.PodPhase{corev1.PodPending, corev1.PodRunning, corev1.PodSucceeded, corev1.PodFailed} {
		p := &corev1.Pod{ObjectMeta: inDefault(strings.ToLower(string(phase))), Spec: corev1.PodSpec{NodeName: "n2"}, Status: corev1.PodStatus{Phase: phase}}
		p.Labels = map[string]string{"last-run": "Failed"}
		w.Put(p)
	}
	out, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "nodes", Name: "n2", Format: skeinv1.Format_FORMAT_WIDE})
	if err != nil {
		t.Fatal(err)
	}
	if got := out.GetTable().GetRows()[0].GetCells()[slices.Index(out.GetTable().GetColumns(), "PODS")]; got != "2" {
		t.Errorf("get nodes counts %s Pods, want 2", got)
	}
	status := statusText(w)
	_, table, _ := strings.Cut(status, "\nNODE")
	column := len("NODE") + strings.Index(table, "PODS")
	_, row, _ := strings.Cut(table, "\nn2")
	if got := strings.Fields(("n2" + row)[column:])[0]; got != "2" {
		t.Errorf("status counts %s Pods, want 2:\n%s", got, status)
	}
}
