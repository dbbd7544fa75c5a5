// Package autoscaling describes the kinds of Kubernetes' group autoscaling.
package autoscaling

import (
	"cmp"
	"fmt"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// HorizontalPodAutoscalerKind describes HorizontalPodAutoscalers. They scale those of the workloads that
// have the part Scale.
func HorizontalPodAutoscalerKind(workloads ...*kind.Kind) *kind.Kind {
	return kind.New(kind.Kind{
		Name: "HorizontalPodAutoscaler", APIVersion: "autoscaling/v2", Short: "hpa", Namespaced: true, Manifest: true, Since: kind.FormatReleased + 1,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Immutable PodTemplate Scale RestoreStatus",
		Fields:  horizontalPodAutoscalerRules,
	}, kind.Parts[autoscalingv2.HorizontalPodAutoscaler]{
		Columns: horizontalPodAutoscalerColumns, Default: defaultHorizontalPodAutoscaler,
		Validate: func(p *schema.Problems, a *autoscalingv2.HorizontalPodAutoscaler) {
			validateScaleTarget(p, &a.Spec, workloads)
			validateHorizontalPodAutoscaler(p, a)
		},
		Spec:   func(a *autoscalingv2.HorizontalPodAutoscaler) any { return &a.Spec },
		Status: func(next, old *autoscalingv2.HorizontalPodAutoscaler) { next.Status = old.Status },
		Health: horizontalPodAutoscalerHealth, Explain: explainHorizontalPodAutoscaler, NewIn: newInHorizontalPodAutoscaler,
		Index: func(a *autoscalingv2.HorizontalPodAutoscaler) []string {
			return []string{kind.IndexScales + a.Spec.ScaleTargetRef.Kind + "/" + a.Spec.ScaleTargetRef.Name}
		},
	})
}

// horizontalPodAutoscalerHealth tells why a workload is not scaled by its load.
func horizontalPodAutoscalerHealth(a *autoscalingv2.HorizontalPodAutoscaler, _ func() []*corev1.Pod) kind.Health {
	var out kind.Health
	for _, c := range a.Status.Conditions {
		if c.Type != autoscalingv2.ScalingLimited && c.Status == corev1.ConditionFalse && c.Reason != "ScalingDisabled" { // a person turned it off
			out.Problems = append(out.Problems, fmt.Sprintf("horizontalpodautoscaler %s/%s does not scale: %s (%s)", a.Namespace, a.Name, kind.OneLine(c.Message), c.Reason))
		}
	}
	return out
}

// explainHorizontalPodAutoscaler tells how the number of replicas came about.
func explainHorizontalPodAutoscaler(e *kind.Explanation, a *autoscalingv2.HorizontalPodAutoscaler, from kind.Facts) {
	e.State = fmt.Sprintf("hpa/%s keeps %s/%s at %s, of %d to %d", a.Name, strings.ToLower(a.Spec.ScaleTargetRef.Kind), a.Spec.ScaleTargetRef.Name,
		kind.Count(int(a.Status.CurrentReplicas), "replica"), kind.Deref(a.Spec.MinReplicas), a.Spec.MaxReplicas)
	if len(a.Status.Conditions) == 0 && a.Status.CurrentReplicas == 0 {
		e.State = fmt.Sprintf("hpa/%s does not scale %s/%s yet", a.Name, strings.ToLower(a.Spec.ScaleTargetRef.Kind), a.Spec.ScaleTargetRef.Name)
		e.Add("inactive", e.Now, "Why it does not scale: no leader has looked at it yet")
	}
	for _, c := range a.Status.Conditions {
		if c.Type != autoscalingv2.ScalingLimited && c.Status == corev1.ConditionFalse && (c.Reason == "FailedGetScale" || c.Reason == "ScalingDisabled") {
			e.State = fmt.Sprintf("hpa/%s does not scale %s/%s now", a.Name, strings.ToLower(a.Spec.ScaleTargetRef.Kind), a.Spec.ScaleTargetRef.Name)
		}
		partial := c.Status == corev1.ConditionTrue && c.Message != "" // of ScalingActive: another metric has figures
		c.Message = cmp.Or(c.Message, c.Reason)
		switch {
		case c.Type == autoscalingv2.ScalingActive && c.Status == corev1.ConditionUnknown:
			e.Add("unknown", e.Now, "Why it has no figures yet: "+kind.OneLine(c.Message), "It scales as soon as there are some.")
		case c.Type == autoscalingv2.ScalingActive && partial:
			e.Add("unknown", e.Now, "Why some of its figures are unknown: "+kind.OneLine(c.Message))
		case c.Type == autoscalingv2.ScalingLimited && c.Status == corev1.ConditionTrue:
			e.Add("limited", c.LastTransitionTime.Time, "Why it does not follow the load further: "+kind.OneLine(c.Message), e.When(c.LastTransitionTime.Time))
		case c.Type == autoscalingv2.AbleToScale && c.Reason == "MetricsIncomplete":
			e.Add("held", c.LastTransitionTime.Time, "Why it removes no replica: "+kind.OneLine(c.Message), "Figures are missing since "+e.When(c.LastTransitionTime.Time)+".")
		case c.Type == autoscalingv2.AbleToScale && c.Reason == "ScaleDownStabilized":
			e.Add("held", e.Now, "Why it removes no replica yet: "+kind.OneLine(c.Message))
		case c.Type != autoscalingv2.ScalingLimited && c.Status == corev1.ConditionFalse:
			e.Add("inactive", c.LastTransitionTime.Time, "Why it does not scale: "+kind.OneLine(c.Message), e.When(c.LastTransitionTime.Time))
		}
	}
	for _, s := range Decisions(a) {
		e.Add("scaled", s.At, fmt.Sprintf("Why it went from %d to %d replicas: %s", s.From, s.To, s.Why), e.When(s.At))
	}
	e.Sort()
	explainShortfall(e, a, from)
	if len(e.Matters) == 0 {
		e.Add("fine", e.Now, "Nothing about it wants explaining.")
	}
}

// explainShortfall puts first why the target has fewer ready Pods than the autoscaler asks for.
func explainShortfall(e *kind.Explanation, a *autoscalingv2.HorizontalPodAutoscaler, from kind.Facts) {
	for _, target := range from.All(a.Spec.ScaleTargetRef.Kind) {
		if target.GetNamespace() != a.Namespace || target.GetName() != a.Spec.ScaleTargetRef.Name {
			continue
		}
		pods := from.Pods(target)
		if ready := Ready(pods); ready < a.Status.CurrentReplicas {
			e.State += fmt.Sprintf("; %d of %d ready", ready, a.Status.CurrentReplicas)
			core.ExplainWorstPod(e, pods, from)
		}
	}
}

// Ready counts the Pods of a target that an autoscaler measures.
func Ready(pods []*corev1.Pod) (n int32) {
	for _, p := range pods {
		if core.PodReady(p) {
			n++
		}
	}
	return n
}

const (
	noMetrics   = "the cluster knows no metrics of its programs"
	useResource = "write a metric of the type Resource (cpu, memory), ContainerResource, or Object for the connections to a Service"
)

var horizontalPodAutoscalerRules = append([]schema.Rule{
	schema.Accept(
		"spec.scaleTargetRef.apiVersion", "spec.scaleTargetRef.kind", "spec.scaleTargetRef.name", "spec.minReplicas", "spec.maxReplicas",
		"spec.metrics.type",
		"spec.metrics.object.describedObject.apiVersion", "spec.metrics.object.describedObject.kind", "spec.metrics.object.describedObject.name", "spec.metrics.object.metric.name",
		"spec.metrics.object.target.type", "spec.metrics.object.target.value", "spec.metrics.object.target.averageValue",
		"spec.metrics.resource.name", "spec.metrics.containerResource.name", "spec.metrics.containerResource.container",
	),
	schema.Unservable(noMetrics+": "+useResource, "spec.metrics.pods", "spec.metrics.external"),
	schema.Refuse("all connections to a Service count", "spec.metrics.object.metric.selector"),
	schema.Refuse("write value or averageValue", "spec.metrics.object.target.averageUtilization"),
	schema.ClusterSets("status"),
}, append(append(append(
	targetRules("spec.metrics.resource.target"),
	targetRules("spec.metrics.containerResource.target")...),
	behaviorRules("spec.behavior.scaleUp")...),
	behaviorRules("spec.behavior.scaleDown")...)...)

func targetRules(path string) []schema.Rule {
	return []schema.Rule{
		schema.Accept(path+".type", path+".averageUtilization", path+".averageValue"),
		schema.Refuse("write averageUtilization or averageValue", path+".value"),
	}
}

func behaviorRules(path string) []schema.Rule {
	return []schema.Rule{schema.Accept(
		path+".stabilizationWindowSeconds", path+".selectPolicy", path+".tolerance", path+".policies.type", path+".policies.value", path+".policies.periodSeconds",
	)}
}

// defaultUtilization is what Kubernetes aims at where no metric is given.
const defaultUtilization = 80

func defaultHorizontalPodAutoscaler(a *autoscalingv2.HorizontalPodAutoscaler) {
	s := &a.Spec
	schema.SetDefault(&s.MinReplicas, 1)
	if len(s.Metrics) == 0 {
		percent := int32(defaultUtilization)
		s.Metrics = []autoscalingv2.MetricSpec{{Type: autoscalingv2.ResourceMetricSourceType, Resource: &autoscalingv2.ResourceMetricSource{
			Name: corev1.ResourceCPU, Target: autoscalingv2.MetricTarget{Type: autoscalingv2.UtilizationMetricType, AverageUtilization: &percent},
		}}}
	}
	for i := range s.Metrics {
		if m := s.Metrics[i].Resource; m != nil {
			typeByField(&m.Target)
		}
		if m := s.Metrics[i].ContainerResource; m != nil {
			typeByField(&m.Target)
		}
	}
	if s.Behavior != nil {
		for _, rules := range []*autoscalingv2.HPAScalingRules{s.Behavior.ScaleUp, s.Behavior.ScaleDown} {
			if rules != nil {
				schema.SetDefault(&rules.SelectPolicy, autoscalingv2.MaxChangePolicySelect)
			}
		}
	}
}

// typeByField corrects the type of a resource's target: Kubernetes goes by the field that is set, and
// charts rely on that.
func typeByField(t *autoscalingv2.MetricTarget) {
	switch {
	case t.Type == autoscalingv2.UtilizationMetricType && t.AverageUtilization == nil && t.AverageValue != nil:
		t.Type = autoscalingv2.AverageValueMetricType
	case t.Type == autoscalingv2.AverageValueMetricType && t.AverageValue == nil && t.AverageUtilization != nil:
		t.Type = autoscalingv2.UtilizationMetricType
	}
}

const maxReplicas = 10_000

func validateScaleTarget(p *schema.Problems, s *autoscalingv2.HorizontalPodAutoscalerSpec, workloads []*kind.Kind) {
	var scalable []string
	for _, k := range workloads {
		if k.Scale != nil {
			scalable = append(scalable, k.Name)
		}
	}
	for _, f := range [][2]string{{"kind", s.ScaleTargetRef.Kind}, {"name", s.ScaleTargetRef.Name}} {
		if f[1] == "" {
			p.Hint("spec.scaleTargetRef."+f[0], "name what is to be scaled: kind: Deployment and name: web", "is missing")
		}
	}
	if kind := s.ScaleTargetRef.Kind; kind != "" {
		p.OneOf("spec.scaleTargetRef.kind", kind, scalable...)
	}
}

func validateHorizontalPodAutoscaler(p *schema.Problems, a *autoscalingv2.HorizontalPodAutoscaler) {
	s := &a.Spec
	switch least := *s.MinReplicas; {
	case least == 0:
		p.Hint("spec.minReplicas", "to turn the workload off write \"skein scale --replicas 0\": the autoscaler rests until it is scaled up again", "0: there is no load to be seen without a Pod")
	case !p.Between("spec.minReplicas", int64(least), 1, maxReplicas):
	case s.MaxReplicas == 0:
		p.Hint("spec.maxReplicas", "write how many Pods there may be at most", "is missing")
	case s.MaxReplicas < least:
		p.Add("spec.maxReplicas", "%d is less than minReplicas, %d", s.MaxReplicas, least)
	default:
		p.Between("spec.maxReplicas", int64(s.MaxReplicas), 1, maxReplicas)
	}
	for i := range s.Metrics {
		validateMetric(p, &s.Metrics[i], schema.Indexed("spec.metrics", i))
	}
	if s.Behavior != nil {
		validateBehavior(p, s.Behavior.ScaleUp, "spec.behavior.scaleUp")
		validateBehavior(p, s.Behavior.ScaleDown, "spec.behavior.scaleDown")
	}
}

func validateMetric(p *schema.Problems, m *autoscalingv2.MetricSpec, path string) {
	resource := func(at string, name corev1.ResourceName, t *autoscalingv2.MetricTarget) {
		p.OneOf(at+".name", string(name), string(corev1.ResourceCPU), string(corev1.ResourceMemory))
		validateTarget(p, t, at+".target")
	}
	switch {
	case m.Type == autoscalingv2.ResourceMetricSourceType && m.Resource != nil && m.ContainerResource == nil:
		resource(path+".resource", m.Resource.Name, &m.Resource.Target)
	case m.Type == autoscalingv2.ContainerResourceMetricSourceType && m.ContainerResource != nil && m.Resource == nil:
		if m.ContainerResource.Container == "" {
			p.Add(path+".containerResource.container", "is missing")
		}
		resource(path+".containerResource", m.ContainerResource.Name, &m.ContainerResource.Target)
	case m.Type == autoscalingv2.ObjectMetricSourceType && m.Object != nil && m.Resource == nil && m.ContainerResource == nil:
		validateObjectMetric(p, m.Object, path+".object")
	case unknown(m) != "":
	case m.Type == autoscalingv2.ResourceMetricSourceType, m.Type == autoscalingv2.ContainerResourceMetricSourceType, m.Type == autoscalingv2.ObjectMetricSourceType:
		field := strings.ToLower(string(m.Type[:1])) + string(m.Type[1:])
		p.Hint(path, "write "+field+" with its target, and no other source", "is of the type %s", m.Type)
	default:
		p.Hint(path+".type", useResource, "%q is not supported", schema.Clip(string(m.Type)))
	}
}

func validateTarget(p *schema.Problems, t *autoscalingv2.MetricTarget, path string) {
	switch t.Type {
	case autoscalingv2.UtilizationMetricType:
		if t.AverageUtilization == nil || t.AverageValue != nil {
			p.Hint(path, "write averageUtilization: 50, and no averageValue", "is of the type Utilization")
			return
		}
		p.Between(path+".averageUtilization", int64(*t.AverageUtilization), 1, 1_000_000)
	case autoscalingv2.AverageValueMetricType:
		if t.AverageValue == nil || t.AverageUtilization != nil {
			p.Hint(path, "write averageValue: 500m, and no averageUtilization", "is of the type AverageValue")
			return
		}
		if t.AverageValue.Sign() <= 0 {
			p.Add(path+".averageValue", "%s: want more than 0", t.AverageValue)
		}
	default:
		p.OneOf(path+".type", string(t.Type), string(autoscalingv2.UtilizationMetricType), string(autoscalingv2.AverageValueMetricType))
	}
}

func validateBehavior(p *schema.Problems, r *autoscalingv2.HPAScalingRules, path string) {
	if r == nil {
		return
	}
	if w := r.StabilizationWindowSeconds; w != nil {
		p.Between(path+".stabilizationWindowSeconds", int64(*w), 0, 3600)
	}
	if r.Tolerance != nil && r.Tolerance.Sign() < 0 {
		p.Add(path+".tolerance", "%s: want 0 or more", r.Tolerance)
	}
	p.OneOf(path+".selectPolicy", string(*r.SelectPolicy), string(autoscalingv2.MaxChangePolicySelect), string(autoscalingv2.MinChangePolicySelect), string(autoscalingv2.DisabledPolicySelect))
	for i, policy := range r.Policies {
		at := schema.Indexed(path+".policies", i)
		p.OneOf(at+".type", string(policy.Type), string(autoscalingv2.PodsScalingPolicy), string(autoscalingv2.PercentScalingPolicy))
		p.Between(at+".value", int64(policy.Value), 1, 1_000_000)
		p.Between(at+".periodSeconds", int64(policy.PeriodSeconds), 1, 1800)
	}
}

var horizontalPodAutoscalerColumns = []kind.ColumnOf[autoscalingv2.HorizontalPodAutoscaler]{
	{Name: "NAME", Cell: func(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string { return a.Name }},
	{Name: "REFERENCE", Cell: func(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string {
		return a.Spec.ScaleTargetRef.Kind + "/" + a.Spec.ScaleTargetRef.Name
	}},
	{Name: "TARGETS", Cell: func(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string {
		return strings.Join(Targets(a), ", ")
	}},
	{Name: "MINPODS", Cell: func(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string {
		return kind.Itoa(kind.Deref(a.Spec.MinReplicas))
	}},
	{Name: "MAXPODS", Cell: func(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string {
		return kind.Itoa(a.Spec.MaxReplicas)
	}},
	{Name: "REPLICAS", Cell: func(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string {
		return kind.Itoa(a.Status.CurrentReplicas)
	}},
	{Name: kind.ColumnAge, Cell: func(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string {
		return kind.Stamp(a.CreationTimestamp.Time)
	}},
}
