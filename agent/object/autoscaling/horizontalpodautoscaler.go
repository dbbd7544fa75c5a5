// Package autoscaling describes the kinds of the Kubernetes autoscaling group.
package autoscaling

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// HorizontalPodAutoscalerKind describes HorizontalPodAutoscalers. An autoscaler can target any kind
// in workloads that has a Scale function.
func HorizontalPodAutoscalerKind(workloads ...*kind.Kind) *kind.Kind {
	return kind.New(kind.Kind{
		Name: "HorizontalPodAutoscaler", APIVersion: "autoscaling/v2", Short: "hpa", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Immutable PodTemplate Scale RestoreStatus",
		Fields:  horizontalPodAutoscalerRules,
	}, kind.Parts[autoscalingv2.HorizontalPodAutoscaler]{
		Columns: horizontalPodAutoscalerColumns, Default: defaultHorizontalPodAutoscaler,
		Validate: func(p *schema.Problems, a *autoscalingv2.HorizontalPodAutoscaler) {
			validateScaleTarget(p, &a.Spec, workloads)
			validateHorizontalPodAutoscaler(p, a)
			validateScaleToZero(p, a)
		},
		Spec:   func(a *autoscalingv2.HorizontalPodAutoscaler) any { return &a.Spec },
		Status: func(next, old *autoscalingv2.HorizontalPodAutoscaler) { next.Status = old.Status },
		Health: horizontalPodAutoscalerHealth, Explain: explainHorizontalPodAutoscaler,
		Index: func(a *autoscalingv2.HorizontalPodAutoscaler) []string {
			return []string{kind.IndexScales + a.Spec.ScaleTargetRef.Kind + "/" + a.Spec.ScaleTargetRef.Name}
		},
	})
}

// horizontalPodAutoscalerHealth reports the conditions that prevent an autoscaler from scaling.
func horizontalPodAutoscalerHealth(a *autoscalingv2.HorizontalPodAutoscaler, _ func() []*corev1.Pod) kind.Health {
	var out kind.Health
	for _, c := range a.Status.Conditions {
		switch {
		case c.Status != corev1.ConditionFalse:
		case c.Type == ConditionIdle: // it costs resources, but no request fails
			out.Notes = append(out.Notes, fmt.Sprintf("horizontalpodautoscaler %s/%s: %s", a.Namespace, a.Name, kind.OneLine(c.Message)))
		case c.Type != autoscalingv2.ScalingLimited && c.Reason != "ScalingDisabled": // disabled on purpose by a user
			out.Problems = append(out.Problems, fmt.Sprintf("horizontalpodautoscaler %s/%s is not scaling: %s (%s)", a.Namespace, a.Name, kind.OneLine(c.Message), c.Reason))
		}
	}
	return out
}

// explainHorizontalPodAutoscaler explains how the autoscaler arrived at the replica count.
func explainHorizontalPodAutoscaler(e *kind.Explanation, a *autoscalingv2.HorizontalPodAutoscaler, facts kind.Facts) {
	e.State = fmt.Sprintf("hpa/%s keeps %s/%s at %s (range %d to %d)", a.Name, strings.ToLower(a.Spec.ScaleTargetRef.Kind), a.Spec.ScaleTargetRef.Name,
		kind.Count(int(a.Status.CurrentReplicas), "replica"), kind.Deref(a.Spec.MinReplicas), a.Spec.MaxReplicas)
	if len(a.Status.Conditions) == 0 && a.Status.CurrentReplicas == 0 {
		e.State = fmt.Sprintf("hpa/%s is not scaling %s/%s yet", a.Name, strings.ToLower(a.Spec.ScaleTargetRef.Kind), a.Spec.ScaleTargetRef.Name)
		e.Add("inactive", e.Now, "The autoscaler is not scaling: the leader has not processed it yet")
	}
	for _, c := range a.Status.Conditions {
		if c.Type != autoscalingv2.ScalingLimited && c.Status == corev1.ConditionFalse && (c.Reason == "FailedGetScale" || c.Reason == "ScalingDisabled") {
			e.State = fmt.Sprintf("hpa/%s is not scaling %s/%s", a.Name, strings.ToLower(a.Spec.ScaleTargetRef.Kind), a.Spec.ScaleTargetRef.Name)
		}
		partial := c.Status == corev1.ConditionTrue && c.Message != "" // for ScalingActive: only some metrics have values
		c.Message = cmp.Or(c.Message, c.Reason)
		switch {
		case c.Type == ConditionIdle && c.Status == corev1.ConditionTrue:
			e.Add("asleep", c.LastTransitionTime.Time, "The Deployment has no Pods: "+kind.OneLine(c.Message), e.When(c.LastTransitionTime.Time))
		case c.Type == ConditionIdle:
			e.Add("held", c.LastTransitionTime.Time, "The autoscaler is not scaling to zero: "+kind.OneLine(c.Message))
		case c.Type == autoscalingv2.ScalingActive && c.Status == corev1.ConditionUnknown:
			e.Add("unknown", e.Now, "The autoscaler has no metrics yet: "+kind.OneLine(c.Message), "Scaling starts as soon as metrics arrive.")
		case c.Type == autoscalingv2.ScalingActive && partial:
			e.Add("unknown", e.Now, "Some metrics are unknown: "+kind.OneLine(c.Message))
		case c.Type == autoscalingv2.ScalingLimited && c.Status == corev1.ConditionTrue:
			e.Add("limited", c.LastTransitionTime.Time, "Scaling is limited: "+kind.OneLine(c.Message), e.When(c.LastTransitionTime.Time))
		case c.Type == autoscalingv2.AbleToScale && c.Reason == "MetricsIncomplete":
			e.Add("held", c.LastTransitionTime.Time, "The autoscaler is not scaling down: "+kind.OneLine(c.Message), "Metrics have been missing since "+e.When(c.LastTransitionTime.Time)+".")
		case c.Type == autoscalingv2.AbleToScale && c.Reason == "ScaleDownStabilized":
			e.Add("held", e.Now, "The autoscaler is not scaling down yet: "+kind.OneLine(c.Message))
		case c.Type != autoscalingv2.ScalingLimited && c.Status == corev1.ConditionFalse:
			e.Add("inactive", c.LastTransitionTime.Time, "The autoscaler is not scaling: "+kind.OneLine(c.Message), e.When(c.LastTransitionTime.Time))
		}
	}
	for _, s := range Decisions(a) {
		e.Add("scaled", s.At, fmt.Sprintf("Scaled from %d to %d replicas: %s", s.From, s.To, s.Why), e.When(s.At))
	}
	e.Sort()
	explainShortfall(e, a, facts)
	if len(e.Findings) == 0 {
		e.Add("fine", e.Now, "No problems found.")
	}
}

// explainShortfall explains, ahead of other findings, why the target has fewer ready Pods than
// requested.
func explainShortfall(e *kind.Explanation, a *autoscalingv2.HorizontalPodAutoscaler, facts kind.Facts) {
	for _, target := range facts.All(a.Spec.ScaleTargetRef.Kind) {
		if target.GetNamespace() != a.Namespace || target.GetName() != a.Spec.ScaleTargetRef.Name {
			continue
		}
		pods := facts.Pods(target)
		if ready := Ready(pods); ready < a.Status.CurrentReplicas {
			e.State += fmt.Sprintf("; %d of %d ready", ready, a.Status.CurrentReplicas)
			core.ExplainWorstPod(e, pods, facts)
		}
	}
}

// Ready counts the ready Pods, which are the ones that an autoscaler measures.
func Ready(pods []*corev1.Pod) (n int32) {
	for _, p := range pods {
		if core.PodReady(p) {
			n++
		}
	}
	return n
}

const useResource = "use a metric of type Resource (cpu, memory), ContainerResource, Object (requests or connections), Pods or External"

var horizontalPodAutoscalerRules = append([]schema.Rule{
	schema.Accept(
		"spec.scaleTargetRef.apiVersion", "spec.scaleTargetRef.kind", "spec.scaleTargetRef.name", "spec.minReplicas", "spec.maxReplicas",
		"spec.metrics.type",
		"spec.metrics.object.describedObject.apiVersion", "spec.metrics.object.describedObject.kind", "spec.metrics.object.describedObject.name", "spec.metrics.object.metric.name",
		"spec.metrics.object.target.type", "spec.metrics.object.target.value", "spec.metrics.object.target.averageValue",
		"spec.metrics.resource.name", "spec.metrics.containerResource.name", "spec.metrics.containerResource.container",
	),
	schema.AcceptAll("spec.metrics.pods", "spec.metrics.external"),
	schema.Refuse("remove it; the metric always counts all requests or connections", "spec.metrics.object.metric.selector"),
	schema.Refuse("use value or averageValue", "spec.metrics.object.target.averageUtilization"),
	schema.ClusterSets("status"),
}, append(append(append(
	targetRules("spec.metrics.resource.target"),
	targetRules("spec.metrics.containerResource.target")...),
	behaviorRules("spec.behavior.scaleUp")...),
	behaviorRules("spec.behavior.scaleDown")...)...)

func targetRules(path string) []schema.Rule {
	return []schema.Rule{
		schema.Accept(path+".type", path+".averageUtilization", path+".averageValue"),
		schema.Refuse("use averageUtilization or averageValue", path+".value"),
	}
}

func behaviorRules(path string) []schema.Rule {
	return []schema.Rule{schema.Accept(
		path+".stabilizationWindowSeconds", path+".selectPolicy", path+".tolerance", path+".policies.type", path+".policies.value", path+".policies.periodSeconds",
	)}
}

// defaultUtilization is Kubernetes' CPU target, in percent, for an autoscaler without metrics.
const defaultUtilization = 80

func defaultHorizontalPodAutoscaler(a *autoscalingv2.HorizontalPodAutoscaler) {
	s := &a.Spec
	schema.SetDefault(&s.MinReplicas, 1)
	if len(s.Metrics) == 0 && (*s.MinReplicas != 0 || s.MaxReplicas != 1) { // requests alone decide between 0 and 1
		percent := int32(defaultUtilization)
		s.Metrics = []autoscalingv2.MetricSpec{{Type: autoscalingv2.ResourceMetricSourceType, Resource: &autoscalingv2.ResourceMetricSource{
			Name: corev1.ResourceCPU, Target: autoscalingv2.MetricTarget{Type: autoscalingv2.UtilizationMetricType, AverageUtilization: &percent},
		}}}
	}
	for i := range s.Metrics {
		if m := s.Metrics[i].Resource; m != nil {
			inferTargetType(&m.Target)
		}
		if m := s.Metrics[i].ContainerResource; m != nil {
			inferTargetType(&m.Target)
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

// inferTargetType corrects a resource target's type to match the field that is set. Kubernetes does
// the same, and Helm charts rely on it.
func inferTargetType(t *autoscalingv2.MetricTarget) {
	switch {
	case t.Type == autoscalingv2.UtilizationMetricType && t.AverageUtilization == nil && t.AverageValue != nil:
		t.Type = autoscalingv2.AverageValueMetricType
	case t.Type == autoscalingv2.AverageValueMetricType && t.AverageValue == nil && t.AverageUtilization != nil:
		t.Type = autoscalingv2.UtilizationMetricType
	}
}

const maxReplicas = 10_000

// CustomGroup returns the API group of a reference if it can be that of a custom kind, or "".
func CustomGroup(ref autoscalingv2.CrossVersionObjectReference) string {
	if group, _, ok := strings.Cut(ref.APIVersion, "/"); ok && strings.Contains(group, ".") {
		return group
	}
	return ""
}

func validateScaleTarget(p *schema.Problems, s *autoscalingv2.HorizontalPodAutoscalerSpec, workloads []*kind.Kind) {
	var scalable []string
	for _, k := range workloads {
		if k.Scale != nil {
			scalable = append(scalable, k.Name)
		}
	}
	for _, f := range [][2]string{{"kind", s.ScaleTargetRef.Kind}, {"name", s.ScaleTargetRef.Name}} {
		if f[1] == "" {
			p.Hint("spec.scaleTargetRef."+f[0], "specify the workload to scale, for example kind: Deployment and name: web", "is required")
		}
	}
	builtin := slices.ContainsFunc(workloads, func(k *kind.Kind) bool { return k.Name == s.ScaleTargetRef.Kind })
	if kind := s.ScaleTargetRef.Kind; kind != "" && (builtin || CustomGroup(s.ScaleTargetRef) == "") {
		p.OneOf("spec.scaleTargetRef.kind", kind, scalable...)
	}
}

func validateHorizontalPodAutoscaler(p *schema.Problems, a *autoscalingv2.HorizontalPodAutoscaler) {
	s := &a.Spec
	switch minReplicas := *s.MinReplicas; {
	case !p.Between("spec.minReplicas", int64(minReplicas), 0, maxReplicas):
	case s.MaxReplicas == 0:
		p.Hint("spec.maxReplicas", "set the maximum number of Pods", "is required")
	case s.MaxReplicas < minReplicas:
		p.Add("spec.maxReplicas", "%d is less than minReplicas (%d)", s.MaxReplicas, minReplicas)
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
	resource := func(fieldPath string, name corev1.ResourceName, t *autoscalingv2.MetricTarget) {
		p.OneOf(fieldPath+".name", string(name), string(corev1.ResourceCPU), string(corev1.ResourceMemory))
		validateTarget(p, t, fieldPath+".target")
	}
	switch {
	case m.Type == autoscalingv2.ResourceMetricSourceType && m.Resource != nil && m.ContainerResource == nil:
		resource(path+".resource", m.Resource.Name, &m.Resource.Target)
	case m.Type == autoscalingv2.ContainerResourceMetricSourceType && m.ContainerResource != nil && m.Resource == nil:
		if m.ContainerResource.Container == "" {
			p.Add(path+".containerResource.container", "is required")
		}
		resource(path+".containerResource", m.ContainerResource.Name, &m.ContainerResource.Target)
	case m.Type == autoscalingv2.ObjectMetricSourceType && m.Object != nil && m.Resource == nil && m.ContainerResource == nil:
		validateObjectMetric(p, m.Object, path+".object")
	case adapterMetric(m) != "":
	case m.Type == autoscalingv2.ResourceMetricSourceType, m.Type == autoscalingv2.ContainerResourceMetricSourceType, m.Type == autoscalingv2.ObjectMetricSourceType,
		m.Type == autoscalingv2.PodsMetricSourceType, m.Type == autoscalingv2.ExternalMetricSourceType:
		field := strings.ToLower(string(m.Type[:1])) + string(m.Type[1:])
		p.Hint(path, "set "+field+" with a target, and no other metric source", "has the wrong fields for type %s", m.Type)
	default:
		p.Hint(path+".type", useResource, "%q is not supported", schema.Clip(string(m.Type)))
	}
}

func validateTarget(p *schema.Problems, t *autoscalingv2.MetricTarget, path string) {
	switch t.Type {
	case autoscalingv2.UtilizationMetricType:
		if t.AverageUtilization == nil || t.AverageValue != nil {
			p.Hint(path, "set target.averageUtilization (for example, 50) and remove target.averageValue", "has the wrong fields for type Utilization")
			return
		}
		p.Between(path+".averageUtilization", int64(*t.AverageUtilization), 1, 1_000_000)
	case autoscalingv2.AverageValueMetricType:
		if t.AverageValue == nil || t.AverageUtilization != nil {
			p.Hint(path, "set target.averageValue (for example, 500m) and remove target.averageUtilization", "has the wrong fields for type AverageValue")
			return
		}
		if t.AverageValue.Sign() <= 0 {
			p.Add(path+".averageValue", "%s: must be greater than 0", t.AverageValue)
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
		p.Add(path+".tolerance", "%s: cannot be negative", r.Tolerance)
	}
	p.OneOf(path+".selectPolicy", string(*r.SelectPolicy), string(autoscalingv2.MaxChangePolicySelect), string(autoscalingv2.MinChangePolicySelect), string(autoscalingv2.DisabledPolicySelect))
	for i, policy := range r.Policies {
		fieldPath := schema.Indexed(path+".policies", i)
		p.OneOf(fieldPath+".type", string(policy.Type), string(autoscalingv2.PodsScalingPolicy), string(autoscalingv2.PercentScalingPolicy))
		p.Between(fieldPath+".value", int64(policy.Value), 1, 1_000_000)
		p.Between(fieldPath+".periodSeconds", int64(policy.PeriodSeconds), 1, 1800)
	}
}

var horizontalPodAutoscalerColumns = []kind.ColumnOf[autoscalingv2.HorizontalPodAutoscaler]{
	kind.NameColumn[autoscalingv2.HorizontalPodAutoscaler](),
	{Name: "Reference", Cell: func(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string {
		return a.Spec.ScaleTargetRef.Kind + "/" + a.Spec.ScaleTargetRef.Name
	}},
	{Name: "Targets", Kubernetes: firstTargets, Cell: func(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string {
		return kind.OrNone(strings.Join(Targets(a), ", "))
	}},
	{Name: "MinPods", Cell: func(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string {
		return kind.Itoa(kind.Deref(a.Spec.MinReplicas))
	}},
	{Name: "MaxPods", Type: kind.Integer, Cell: func(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string {
		return kind.Itoa(a.Spec.MaxReplicas)
	}},
	{Name: "Replicas", Type: kind.Integer, Cell: func(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string {
		return kind.Itoa(a.Status.CurrentReplicas)
	}},
	kind.AgeColumn[autoscalingv2.HorizontalPodAutoscaler](),
}

func firstTargets(a *autoscalingv2.HorizontalPodAutoscaler, _ *kind.TableOptions) string {
	const shown = 2
	all := Targets(a)
	if len(all) > shown {
		return fmt.Sprintf("%s + %d more...", strings.Join(all[:shown], ", "), len(all)-shown)
	}
	return kind.OrNone(strings.Join(all, ", "))
}
