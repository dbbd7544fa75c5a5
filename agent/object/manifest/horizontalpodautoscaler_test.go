package manifest

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	autoscalingv2 "k8s.io/api/autoscaling/v2"

	"github.com/skein-dev/skein/agent/object/objecttest"
)

func TestAutoscalerErrors(t *testing.T) {
	checkErrors(t, "autoscaler_errors.txt", objecttest.HorizontalPodAutoscaler, []mutation{
		{"autoscaling/v2", "autoscaling/v3"},
		{"minReplicas: 2", "minReplicas: -1"},
		{"minReplicas: 2", "minReplicas: 11"},
		{"  maxReplicas: 10\n", ""},
		{"    name: web\n", ""},
		{"kind: Deployment", "kind: Service"},
		{"type: Resource\n    resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}", "type: Pods\n    external: {metric: {name: requests}, target: {type: AverageValue, averageValue: 10}}"},
		{"type: Resource\n    resource: {name: cpu,", "type: External\n    resource: {name: cpu,"},
		{"type: Resource\n", "type: ContainerResource\n"},
		{"name: cpu", "name: disk"},
		{"averageUtilization: 50", "averageUtilization: 0"},
		{"averageUtilization: 50", "averageUtilization: 50, averageValue: 50m"},
		{"averageValue: 200Mi", "averageValue: 0"},
		{"averageValue: 200Mi", "value: 200Mi"},
		{"kind: Service", "kind: Ingress"},
		{"name: open_connections", "name: requests"},
		{"{type: Value, value: 100}", "{type: AverageValue, value: 100}"},
		{"{type: Value, value: 100}", "{type: Utilization, averageUtilization: 50}"},
		{"value: 100}", "value: -1}"},
		{"tolerance: 50m", "tolerance: -1"},
		{"periodSeconds: 15", "periodSeconds: 0"},
		{"stabilizationWindowSeconds: 300", "stabilizationWindowSeconds: 3601"},
		{"selectPolicy: Min", "selectPolicy: Least"},
	})
}

const autoscalerV1Manifest = `apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 10
  targetCPUUtilizationPercentage: 70
`

func TestParseAutoscalerV1(t *testing.T) {
	a := parseOne(t, autoscalerV1Manifest).Object.(*autoscalingv2.HorizontalPodAutoscaler)
	if m := a.Spec.Metrics; len(m) != 1 || m[0].Resource == nil || *m[0].Resource.Target.AverageUtilization != 70 {
		t.Errorf("got metrics %+v, want a CPU target of 70%%", m)
	}
	a = parseOne(t, strings.Replace(autoscalerV1Manifest, "  targetCPUUtilizationPercentage: 70\n", "", 1)).Object.(*autoscalingv2.HorizontalPodAutoscaler)
	if m := a.Spec.Metrics; len(m) != 1 || *m[0].Resource.Target.AverageUtilization != 80 {
		t.Errorf("got metrics %+v, want the default CPU target of 80%%", m)
	}
	_, err := Parse("web.yaml", []byte(strings.Replace(autoscalerV1Manifest, "70", "many", 1)), "")
	var m *Error
	if !errors.As(err, &m) || m.Line != 7 {
		t.Errorf("got %v, want an error on line 7", err)
	}
}

// autoscaling/v1 uses annotations for settings that it has no field for.
func TestAutoscalerV1Annotations(t *testing.T) {
	old := strings.Replace(autoscalerV1Manifest, "metadata: {name: web}", `metadata:
  name: web
  annotations:
    team: a
    autoscaling.alpha.kubernetes.io/conditions: '[]'
    autoscaling.alpha.kubernetes.io/metrics: '[{"type":"Resource","resource":{"name":"memory","targetAverageUtilization":60}},
      {"type":"ContainerResource","containerResource":{"name":"cpu","container":"app","targetAverageValue":"1"}},
      {"type":"Pods","pods":{"metricName":"requests","targetAverageValue":"10"}},
      {"type":"Object","object":{"target":{"kind":"Service","name":"web"},"metricName":"open_connections","targetValue":"0","averageValue":"5"}}]'
    autoscaling.alpha.kubernetes.io/behavior: '{"ScaleUp":null,"ScaleDown":{"StabilizationWindowSeconds":600,"Policies":[{"Type":"Pods","Value":1,"PeriodSeconds":15}]}}'`, 1)
	want := parseOne(t, `apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web, annotations: {team: a}}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 10
  metrics:
  - {type: Resource, resource: {name: memory, target: {type: Utilization, averageUtilization: 60}}}
  - {type: ContainerResource, containerResource: {name: cpu, container: app, target: {type: AverageValue, averageValue: 1}}}
  - {type: Pods, pods: {metric: {name: requests}, target: {type: AverageValue, averageValue: 10}}}
  - {type: Object, object: {describedObject: {kind: Service, name: web}, metric: {name: open_connections}, target: {type: AverageValue, averageValue: 5}}}
  - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 70}}}
  behavior: {scaleDown: {stabilizationWindowSeconds: 600, policies: [{type: Pods, value: 1, periodSeconds: 15}]}}
`).Object
	if diff := cmp.Diff(want, parseOne(t, old).Object); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	_, err := Parse("web.yaml", []byte(strings.Replace(old, ":600", ":-1", 1)), "")
	if m := (*Error)(nil); !errors.As(err, &m) || m.Line != 12 {
		t.Errorf("got %v, want an error on the annotation's line", err)
	}
}

func TestMetricTargetTypeFollowsField(t *testing.T) {
	text := strings.Replace(objecttest.HorizontalPodAutoscaler, "averageUtilization: 50", "averageValue: 50m", 1)
	if got := parseOne(t, text).Object.(*autoscalingv2.HorizontalPodAutoscaler).Spec.Metrics[0].Resource.Target; got.Type != autoscalingv2.AverageValueMetricType {
		t.Errorf("the target is %+v, want an average value", got)
	}
}
