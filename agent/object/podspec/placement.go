package podspec

import (
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
)

// placementRules are the field rules for scheduling constraints.
var placementRules = slices.Concat(
	schema.Within("affinity.nodeAffinity", slices.Concat(
		nodeTermRules("requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms"),
		nodeTermRules("preferredDuringSchedulingIgnoredDuringExecution.preference"),
		[]schema.Rule{schema.Accept("preferredDuringSchedulingIgnoredDuringExecution.weight")},
	)),
	podTermRules("affinity.podAffinity"),
	podTermRules("affinity.podAntiAffinity"),
	schema.Within("topologySpreadConstraints", slices.Concat(schema.LabelSelectorRules("labelSelector"), []schema.Rule{schema.Accept(
		"maxSkew", "topologyKey", "whenUnsatisfiable", "minDomains", "nodeAffinityPolicy", "nodeTaintsPolicy", "matchLabelKeys",
	)})),
	[]schema.Rule{schema.Accept("tolerations.key", "tolerations.operator", "tolerations.value", "tolerations.effect", "tolerations.tolerationSeconds")},
)

func nodeTermRules(path string) []schema.Rule {
	return schema.Within(path, []schema.Rule{schema.Accept(
		"matchExpressions.key", "matchExpressions.operator", "matchExpressions.values",
		"matchFields.key", "matchFields.operator", "matchFields.values",
	)})
}

func podTermRules(path string) []schema.Rule {
	term := slices.Concat(
		schema.LabelSelectorRules("labelSelector"), schema.LabelSelectorRules("namespaceSelector"),
		[]schema.Rule{schema.Accept("namespaces", "topologyKey", "matchLabelKeys", "mismatchLabelKeys")},
	)
	return schema.Within(path, slices.Concat(
		schema.Within("requiredDuringSchedulingIgnoredDuringExecution", term),
		schema.Within("preferredDuringSchedulingIgnoredDuringExecution.podAffinityTerm", term),
		[]schema.Rule{schema.Accept("preferredDuringSchedulingIgnoredDuringExecution.weight")},
	))
}

func (p *specValidator) placement(s *corev1.PodSpec, path string) {
	if s.PriorityClassName != "" {
		p.Each(path+".priorityClassName", s.PriorityClassName, validation.IsDNS1123Subdomain(s.PriorityClassName))
	}
	if a := s.Affinity; a != nil {
		if a.NodeAffinity != nil {
			p.nodeAffinity(a.NodeAffinity, path+".affinity.nodeAffinity")
		}
		if a.PodAffinity != nil {
			p.podTerms(a.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution, a.PodAffinity.PreferredDuringSchedulingIgnoredDuringExecution, path+".affinity.podAffinity")
		}
		if a.PodAntiAffinity != nil {
			p.podTerms(a.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution, a.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution, path+".affinity.podAntiAffinity")
		}
	}
	for i := range s.TopologySpreadConstraints {
		p.spread(s.TopologySpreadConstraints, i, schema.Indexed(path+".topologySpreadConstraints", i))
	}
	for i := range s.Tolerations {
		p.toleration(&s.Tolerations[i], schema.Indexed(path+".tolerations", i))
	}
}

func (p *specValidator) nodeAffinity(a *corev1.NodeAffinity, path string) {
	if required := a.RequiredDuringSchedulingIgnoredDuringExecution; required != nil {
		at := path + ".requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms"
		if len(required.NodeSelectorTerms) == 0 {
			p.Add(at, "must not be empty, because no node would match")
		}
		for i := range required.NodeSelectorTerms {
			p.nodeTerm(&required.NodeSelectorTerms[i], schema.Indexed(at, i))
		}
	}
	for i := range a.PreferredDuringSchedulingIgnoredDuringExecution {
		term := &a.PreferredDuringSchedulingIgnoredDuringExecution[i]
		at := schema.Indexed(path+".preferredDuringSchedulingIgnoredDuringExecution", i)
		p.weight(term.Weight, at)
		p.nodeTerm(&term.Preference, at+".preference")
	}
}

func (p *specValidator) podTerms(required []corev1.PodAffinityTerm, preferred []corev1.WeightedPodAffinityTerm, path string) {
	for i := range required {
		p.podTerm(&required[i], schema.Indexed(path+".requiredDuringSchedulingIgnoredDuringExecution", i))
	}
	for i := range preferred {
		at := schema.Indexed(path+".preferredDuringSchedulingIgnoredDuringExecution", i)
		p.weight(preferred[i].Weight, at)
		p.podTerm(&preferred[i].PodAffinityTerm, at+".podAffinityTerm")
	}
}

func (p *specValidator) podTerm(t *corev1.PodAffinityTerm, path string) {
	p.topologyKey(t.TopologyKey, path)
	p.LabelSelector(t.LabelSelector, path+".labelSelector")
	p.LabelSelector(t.NamespaceSelector, path+".namespaceSelector")
	for i, name := range t.Namespaces {
		p.Each(schema.Indexed(path+".namespaces", i), name, validation.IsDNS1123Label(name))
	}
	p.labelKeys(t.MatchLabelKeys, t.LabelSelector, path, "matchLabelKeys")
	p.labelKeys(t.MismatchLabelKeys, t.LabelSelector, path, "mismatchLabelKeys")
	for _, key := range t.MismatchLabelKeys {
		if slices.Contains(t.MatchLabelKeys, key) {
			p.Add(path+".mismatchLabelKeys", "%q is also in matchLabelKeys", schema.Clip(key))
		}
	}
}

func (p *specValidator) topologyKey(key, path string) {
	if key == "" {
		p.Hint(path+".topologyKey", "use kubernetes.io/hostname for nodes or topology.kubernetes.io/zone for zones", "is required")
		return
	}
	p.Each(path+".topologyKey", key, validation.IsQualifiedName(key))
}

// labelKeys validates the label keys whose values a rule takes from the Pod itself.
func (p *specValidator) labelKeys(keys []string, selector *metav1.LabelSelector, path, name string) {
	if len(keys) > 0 && selector == nil {
		p.Hint(path+"."+name, "add a labelSelector; these keys only refine an existing selector", "requires a labelSelector")
		return
	}
	for i, key := range keys {
		at := schema.Indexed(path+"."+name, i)
		p.Each(at, key, validation.IsQualifiedName(key))
		_, ok := selector.MatchLabels[key]
		if ok || slices.ContainsFunc(selector.MatchExpressions, func(r metav1.LabelSelectorRequirement) bool { return r.Key == key }) {
			p.Add(at, "%q is already in the labelSelector", schema.Clip(key))
		}
	}
}

func (p *specValidator) spread(all []corev1.TopologySpreadConstraint, i int, path string) {
	c := &all[i]
	if c.MaxSkew < 1 {
		p.Hint(path+".maxSkew", "set it to 1 to spread Pods as evenly as possible across zones or nodes", "%d is less than 1", c.MaxSkew)
	}
	p.topologyKey(c.TopologyKey, path)
	p.OneOf(path+".whenUnsatisfiable", string(c.WhenUnsatisfiable), string(corev1.DoNotSchedule), string(corev1.ScheduleAnyway))
	p.LabelSelector(c.LabelSelector, path+".labelSelector")
	p.labelKeys(c.MatchLabelKeys, c.LabelSelector, path, "matchLabelKeys")
	if c.MinDomains != nil {
		if *c.MinDomains < 1 {
			p.Add(path+".minDomains", "%d is less than 1", *c.MinDomains)
		}
		if c.WhenUnsatisfiable != corev1.DoNotSchedule {
			p.Add(path+".minDomains", "requires whenUnsatisfiable: DoNotSchedule")
		}
	}
	for name, policy := range map[string]*corev1.NodeInclusionPolicy{"nodeAffinityPolicy": c.NodeAffinityPolicy, "nodeTaintsPolicy": c.NodeTaintsPolicy} {
		if policy != nil {
			p.OneOf(path+"."+name, string(*policy), string(corev1.NodeInclusionPolicyHonor), string(corev1.NodeInclusionPolicyIgnore))
		}
	}
	for j := range all[:i] {
		if all[j].TopologyKey == c.TopologyKey && all[j].WhenUnsatisfiable == c.WhenUnsatisfiable {
			p.Add(path, "duplicate constraint for %s with %s", schema.Clip(c.TopologyKey), c.WhenUnsatisfiable)
		}
	}
}

func (p *specValidator) weight(weight int32, path string) {
	p.Between(path+".weight", int64(weight), 1, 100)
}

func (p *specValidator) nodeTerm(t *corev1.NodeSelectorTerm, path string) {
	for i := range t.MatchExpressions {
		p.nodeRequirement(&t.MatchExpressions[i], schema.Indexed(path+".matchExpressions", i))
	}
	for i := range t.MatchFields {
		f := &t.MatchFields[i]
		at := schema.Indexed(path+".matchFields", i)
		if f.Key != "metadata.name" {
			p.Add(at+".key", "%q: must be metadata.name", schema.Clip(f.Key))
		}
		if f.Operator != corev1.NodeSelectorOpIn && f.Operator != corev1.NodeSelectorOpNotIn {
			p.Add(at+".operator", "%q: must be In or NotIn", schema.Clip(string(f.Operator)))
		} else if len(f.Values) != 1 {
			p.Add(at+".values", "must have exactly one name")
		}
	}
}

func (p *specValidator) nodeRequirement(r *corev1.NodeSelectorRequirement, path string) {
	p.Each(path+".key", r.Key, validation.IsQualifiedName(r.Key))
	for i, v := range r.Values {
		p.Each(schema.Indexed(path+".values", i), v, validation.IsValidLabelValue(v))
	}
	switch r.Operator {
	case corev1.NodeSelectorOpIn, corev1.NodeSelectorOpNotIn:
		if len(r.Values) == 0 {
			p.Add(path+".values", "is required for the operator %s", r.Operator)
		}
	case corev1.NodeSelectorOpExists, corev1.NodeSelectorOpDoesNotExist:
		if len(r.Values) > 0 {
			p.Add(path+".values", "must be empty for the operator %s", r.Operator)
		}
	case corev1.NodeSelectorOpGt, corev1.NodeSelectorOpLt:
		if len(r.Values) != 1 || !isInteger(r.Values[0]) {
			p.Add(path+".values", "must be a single integer for the operator %s", r.Operator)
		}
	default:
		p.Add(path+".operator", "%q: must be In, NotIn, Exists, DoesNotExist, Gt or Lt", schema.Clip(string(r.Operator)))
	}
}

func isInteger(text string) bool {
	_, err := strconv.ParseInt(text, 10, 64)
	return err == nil
}

func (p *specValidator) toleration(t *corev1.Toleration, path string) {
	if t.Key != "" {
		p.Each(path+".key", t.Key, validation.IsQualifiedName(t.Key))
	}
	switch t.Operator {
	case corev1.TolerationOpExists:
		if t.Value != "" {
			p.Hint(path+".value", "remove it, or set operator: Equal", "must be empty for the operator Exists")
		}
	case "", corev1.TolerationOpEqual:
		p.Each(path+".value", t.Value, validation.IsValidLabelValue(t.Value))
	case corev1.TolerationOpGt, corev1.TolerationOpLt:
		if !isInteger(t.Value) {
			p.Add(path+".value", "%q: must be an integer for the operator %s", schema.Clip(t.Value), t.Operator)
		}
	default:
		p.Add(path+".operator", "%q: must be Exists, Equal, Gt or Lt", schema.Clip(string(t.Operator)))
	}
	if t.Key == "" && t.Operator != corev1.TolerationOpExists {
		p.Hint(path+".key", "set a key, or set operator: Exists to tolerate every taint", "is required")
	}
	if t.Effect != "" {
		ValidateTaintEffect(p.Problems, t.Effect, path)
	}
	if t.TolerationSeconds != nil && t.Effect != corev1.TaintEffectNoExecute {
		p.Hint(path+".tolerationSeconds", "set effect: NoExecute", "requires the effect NoExecute")
	}
}

// ValidateTaintEffect validates a taint effect.
func ValidateTaintEffect(problems *schema.Problems, e corev1.TaintEffect, path string) {
	problems.OneOf(path+".effect", string(e), string(corev1.TaintEffectNoSchedule), string(corev1.TaintEffectPreferNoSchedule), string(corev1.TaintEffectNoExecute))
}
