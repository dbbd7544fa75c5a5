package autoscaling

import (
	"strings"
	"testing"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// noTarget is a kind.Facts for a cluster without workloads.
type noTarget struct{ kind.Facts }

func (noTarget) All(string) []kind.Object { return nil }

func TestAutoscalerHealthAndExplain(t *testing.T) {
	a := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default"}}
	a.Spec.ScaleTargetRef = autoscalingv2.CrossVersionObjectReference{Kind: "Deployment", Name: "web"}
	a.Spec.MaxReplicas = 10
	a.Status.CurrentReplicas = 4
	RecordDecision(a, Decision{At: time.Now(), From: 2, To: 4, Why: "cpu: 96%/50%"})
	k := HorizontalPodAutoscalerKind()
	if health := k.Health(a, nil); len(health.Problems) > 0 {
		t.Errorf("got problems %q, want none", health.Problems)
	}
	a.Status.Conditions = []autoscalingv2.HorizontalPodAutoscalerCondition{
		{Type: autoscalingv2.ScalingActive, Status: corev1.ConditionFalse, Reason: "FailedGetMetrics", Message: "no Pod reports metrics"},
	}
	if health := k.Health(a, nil); len(health.Problems) != 1 || !strings.Contains(health.Problems[0], "default/web is not scaling: no Pod reports metrics (FailedGetMetrics)") {
		t.Errorf("problems = %q, want one about the missing metrics", health.Problems)
	}
	var e kind.Explanation
	k.Explain(&e, a, noTarget{})
	state := e.State
	findings := e.Findings
	if state != "hpa/web keeps deployment/web at 4 replicas (range 1 to 10)" || len(findings) != 2 ||
		findings[1].Title != "The autoscaler is not scaling: no Pod reports metrics" || findings[0].Title != "Scaled from 2 to 4 replicas: cpu: 96%/50%" {
		t.Errorf("Explain = %q, %+v; want 4 replicas, the last decision and the missing metrics", state, findings)
	}
}

func TestExplainAutoscalerWithoutTarget(t *testing.T) {
	a := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default"}}
	a.Spec.ScaleTargetRef = autoscalingv2.CrossVersionObjectReference{Kind: "Deployment", Name: "web"}
	a.Status.Conditions = []autoscalingv2.HorizontalPodAutoscalerCondition{
		{Type: autoscalingv2.AbleToScale, Status: corev1.ConditionFalse, Reason: "FailedGetScale", Message: "there is no deployment web"},
		{Type: autoscalingv2.ScalingLimited, Status: corev1.ConditionTrue, Reason: "TooManyReplicas"},
	}
	var e kind.Explanation
	HorizontalPodAutoscalerKind().Explain(&e, a, noTarget{})
	want := "hpa/web is not scaling deployment/web\n\nThe autoscaler is not scaling: there is no deployment web\n"
	if got := e.String(); !strings.HasPrefix(got, want) || !strings.Contains(got, "Scaling is limited: TooManyReplicas\n") {
		t.Errorf("Explain = %q, want the prefix %q and the scaling limit", got, want)
	}
}

func TestExplainBlockedScaleDown(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	for reason, want := range map[string]string{
		"MetricsIncomplete":   "The autoscaler is not scaling down: the cause\n  Metrics have been missing since 02:59:05 UTC (5m ago).\n",
		"ScaleDownStabilized": "The autoscaler is not scaling down yet: the cause\n",
		"ReadyForNewScale":    "No problems found.\n",
	} {
		a := &autoscalingv2.HorizontalPodAutoscaler{}
		a.Status.Conditions = []autoscalingv2.HorizontalPodAutoscalerCondition{{
			Type: autoscalingv2.AbleToScale, Status: corev1.ConditionTrue, Reason: reason, Message: "the cause", LastTransitionTime: metav1.NewTime(now.Add(-5 * time.Minute)),
		}}
		e := kind.Explanation{Now: now}
		HorizontalPodAutoscalerKind().Explain(&e, a, noTarget{})
		if got := e.String(); !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %q, want suffix %q", reason, got, want)
		}
	}
}

func TestExplainUnknownMetrics(t *testing.T) {
	for want, conditions := range map[string][]autoscalingv2.HorizontalPodAutoscalerCondition{
		"the leader has not processed it yet":          nil,
		"The autoscaler has no metrics yet: the cause": {{Type: autoscalingv2.ScalingActive, Status: corev1.ConditionUnknown, Reason: "AwaitingMetrics", Message: "the cause"}},
		"Some metrics are unknown: the cause":          {{Type: autoscalingv2.ScalingActive, Status: corev1.ConditionTrue, Reason: "ValidMetricFound", Message: "the cause"}},
		"No problems found":                            {{Type: autoscalingv2.ScalingActive, Status: corev1.ConditionTrue, Reason: "ValidMetricFound"}},
	} {
		a := &autoscalingv2.HorizontalPodAutoscaler{}
		a.Status.Conditions = conditions
		var e kind.Explanation
		HorizontalPodAutoscalerKind().Explain(&e, a, noTarget{})
		if len(e.Findings) != 1 || !strings.Contains(e.Findings[0].Title, want) {
			t.Errorf("got %q, want only %q", e.String(), want)
		}
	}
}
