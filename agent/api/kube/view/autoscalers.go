package view

import (
	"encoding/json"
	"slices"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// autoscaling/v1 keeps the fields that it lacks in these annotations.
const (
	annotationMetrics        = "autoscaling.alpha.kubernetes.io/metrics"
	annotationBehavior       = "autoscaling.alpha.kubernetes.io/behavior"
	annotationConditions     = "autoscaling.alpha.kubernetes.io/conditions"
	annotationCurrentMetrics = "autoscaling.alpha.kubernetes.io/current-metrics"
)

type autoscaler = autoscalingv2.HorizontalPodAutoscaler

// autoscalersV1 describes HorizontalPodAutoscalers in autoscaling/v1.
func autoscalersV1(hub resource.Resource) resource.Resource {
	r := conversion[*autoscaler, *autoscalingv1.HorizontalPodAutoscaler]{toAutoscalerV1, fromAutoscalerV1}.resource(hub, "autoscaling/v1")
	r.New = newObject[autoscalingv1.HorizontalPodAutoscaler]
	r.NewList = newObject[autoscalingv1.HorizontalPodAutoscalerList]
	r.Stored.Default = func(obj runtime.Object) {
		schema.SetDefault(&obj.(*autoscalingv1.HorizontalPodAutoscaler).Spec.MinReplicas, 1)
	}
	return r
}

func toAutoscalerV1(a *autoscaler) *autoscalingv1.HorizontalPodAutoscaler {
	out := &autoscalingv1.HorizontalPodAutoscaler{
		ObjectMeta: a.ObjectMeta,
		Spec: autoscalingv1.HorizontalPodAutoscalerSpec{
			ScaleTargetRef: autoscalingv1.CrossVersionObjectReference(a.Spec.ScaleTargetRef), MinReplicas: a.Spec.MinReplicas, MaxReplicas: a.Spec.MaxReplicas,
		},
		Status: autoscalingv1.HorizontalPodAutoscalerStatus{
			ObservedGeneration: a.Status.ObservedGeneration, LastScaleTime: a.Status.LastScaleTime,
			CurrentReplicas: a.Status.CurrentReplicas, DesiredReplicas: a.Status.DesiredReplicas,
		},
	}
	metrics := convertAll(a.Spec.Metrics, toOldMetric)
	if i := slices.IndexFunc(metrics, func(m autoscalingv1.MetricSpec) bool {
		return m.Resource != nil && m.Resource.Name == corev1.ResourceCPU && m.Resource.TargetAverageUtilization != nil
	}); i >= 0 {
		out.Spec.TargetCPUUtilizationPercentage = metrics[i].Resource.TargetAverageUtilization
		metrics = slices.Delete(metrics, i, i+1)
	}
	for _, m := range a.Status.CurrentMetrics {
		if m.Resource != nil && m.Resource.Name == corev1.ResourceCPU && m.Resource.Current.AverageUtilization != nil {
			out.Status.CurrentCPUUtilizationPercentage = m.Resource.Current.AverageUtilization
		}
	}
	if len(metrics) > 0 {
		kind.SetJSONAnnotation(out, annotationMetrics, metrics)
	}
	if a.Spec.Behavior != nil {
		kind.SetJSONAnnotation(out, annotationBehavior, a.Spec.Behavior)
	}
	if len(a.Status.Conditions) > 0 {
		kind.SetJSONAnnotation(out, annotationConditions, a.Status.Conditions)
	}
	if len(a.Status.CurrentMetrics) > 0 {
		kind.SetJSONAnnotation(out, annotationCurrentMetrics, convertAll(a.Status.CurrentMetrics, toOldMetricStatus))
	}
	return out
}

func fromAutoscalerV1(a *autoscalingv1.HorizontalPodAutoscaler) *autoscaler {
	out := &autoscaler{
		ObjectMeta: a.ObjectMeta,
		Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
			ScaleTargetRef: autoscalingv2.CrossVersionObjectReference(a.Spec.ScaleTargetRef), MinReplicas: a.Spec.MinReplicas, MaxReplicas: a.Spec.MaxReplicas,
		},
		Status: autoscalingv2.HorizontalPodAutoscalerStatus{
			ObservedGeneration: a.Status.ObservedGeneration, LastScaleTime: a.Status.LastScaleTime,
			CurrentReplicas: a.Status.CurrentReplicas, DesiredReplicas: a.Status.DesiredReplicas,
		},
	}
	metrics := takeAnnotation[[]autoscalingv1.MetricSpec](out, annotationMetrics)
	if percent := a.Spec.TargetCPUUtilizationPercentage; percent != nil {
		metrics = append(metrics, autoscalingv1.MetricSpec{
			Type: autoscalingv1.ResourceMetricSourceType, Resource: &autoscalingv1.ResourceMetricSource{Name: corev1.ResourceCPU, TargetAverageUtilization: percent},
		})
	}
	out.Spec.Metrics = convertAll(metrics, fromOldMetric)
	out.Spec.Behavior = takeAnnotation[*autoscalingv2.HorizontalPodAutoscalerBehavior](out, annotationBehavior)
	out.Status.Conditions = takeAnnotation[[]autoscalingv2.HorizontalPodAutoscalerCondition](out, annotationConditions)
	out.Status.CurrentMetrics = convertAll(takeAnnotation[[]autoscalingv1.MetricStatus](out, annotationCurrentMetrics), fromOldMetricStatus)
	return out
}

// takeAnnotation removes an annotation and returns its decoded value. Like Kubernetes, it ignores
// an invalid one.
func takeAnnotation[T any](obj object.Object, key string) T {
	var value, zero T
	err := json.Unmarshal([]byte(obj.GetAnnotations()[key]), &value)
	delete(obj.GetAnnotations(), key)
	if err != nil {
		return zero
	}
	return value
}

func convertAll[From, To any](items []From, convert func(From) To) []To {
	var out []To
	for _, item := range items {
		out = append(out, convert(item))
	}
	return out
}

// An autoscalerV2beta1 is a HorizontalPodAutoscaler of autoscaling/v2beta1. The Kubernetes libraries
// no longer define that version. Its metrics have the same form as in the annotations of v1.
type autoscalerV2beta1 struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Spec struct {
		ScaleTargetRef autoscalingv2.CrossVersionObjectReference `json:"scaleTargetRef"`
		MinReplicas    *int32                                    `json:"minReplicas,omitempty"`
		MaxReplicas    int32                                     `json:"maxReplicas"`
		Metrics        []autoscalingv1.MetricSpec                `json:"metrics,omitempty"`
	} `json:"spec"`
	Status struct {
		ObservedGeneration *int64                                           `json:"observedGeneration,omitempty"`
		LastScaleTime      *metav1.Time                                     `json:"lastScaleTime,omitempty"`
		CurrentReplicas    int32                                            `json:"currentReplicas"`
		DesiredReplicas    int32                                            `json:"desiredReplicas"`
		CurrentMetrics     []autoscalingv1.MetricStatus                     `json:"currentMetrics,omitempty"`
		Conditions         []autoscalingv2.HorizontalPodAutoscalerCondition `json:"conditions,omitempty"`
	} `json:"status"`
}

// DeepCopyObject implements runtime.Object.
func (a *autoscalerV2beta1) DeepCopyObject() runtime.Object { return recast[*autoscalerV2beta1](a) }

func autoscalersV2beta1(hub resource.Resource, version string) resource.Resource {
	r := conversion[*autoscaler, *autoscalerV2beta1]{toAutoscalerV2beta1, fromAutoscalerV2beta1}.resource(hub, version)
	r.New = newObject[autoscalerV2beta1]
	r.NewList = newObject[list[autoscalerV2beta1, *autoscalerV2beta1]]
	return r
}

func toAutoscalerV2beta1(a *autoscaler) *autoscalerV2beta1 {
	rest := *a
	rest.TypeMeta = metav1.TypeMeta{}
	rest.Spec.Metrics = nil
	rest.Status.CurrentMetrics = nil
	out := recast[*autoscalerV2beta1](&rest)
	out.Spec.Metrics = convertAll(a.Spec.Metrics, toOldMetric)
	out.Status.CurrentMetrics = convertAll(a.Status.CurrentMetrics, toOldMetricStatus)
	return out
}

func fromAutoscalerV2beta1(a *autoscalerV2beta1) *autoscaler {
	rest := *a
	rest.TypeMeta = metav1.TypeMeta{}
	rest.Spec.Metrics = nil
	rest.Status.CurrentMetrics = nil
	out := recast[*autoscaler](&rest)
	out.Spec.Metrics = convertAll(a.Spec.Metrics, fromOldMetric)
	out.Status.CurrentMetrics = convertAll(a.Status.CurrentMetrics, fromOldMetricStatus)
	return out
}
