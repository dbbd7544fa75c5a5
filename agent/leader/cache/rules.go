package cache

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/scheduling"
)

var nodeOperators = map[corev1.NodeSelectorOperator]scheduling.Op{
	corev1.NodeSelectorOpIn: scheduling.In, corev1.NodeSelectorOpNotIn: scheduling.NotIn, corev1.NodeSelectorOpExists: scheduling.Exists,
	corev1.NodeSelectorOpDoesNotExist: scheduling.Missing, corev1.NodeSelectorOpGt: scheduling.Greater, corev1.NodeSelectorOpLt: scheduling.Less,
}

var tolerationOperators = map[corev1.TolerationOperator]scheduling.Op{
	"": scheduling.In, corev1.TolerationOpEqual: scheduling.In, corev1.TolerationOpExists: scheduling.Exists,
	corev1.TolerationOpGt: scheduling.Greater, corev1.TolerationOpLt: scheduling.Less,
}

var taintEffects = map[corev1.TaintEffect]scheduling.Effect{
	"": scheduling.AnyEffect, corev1.TaintEffectNoSchedule: scheduling.NoSchedule,
	corev1.TaintEffectPreferNoSchedule: scheduling.PreferNoSchedule, corev1.TaintEffectNoExecute: scheduling.NoExecute,
}

func taintsOf(n *corev1.Node) []scheduling.Taint {
	var out []scheduling.Taint
	for _, t := range n.Spec.Taints {
		out = append(out, scheduling.Taint{Key: t.Key, Value: t.Value, Effect: taintEffects[t.Effect]})
	}
	return out
}

// rulesOf returns a Pod's scheduling constraints other than resources, or nil if it has none.
func rulesOf(spec *corev1.PodSpec) *scheduling.Rules {
	var r scheduling.Rules
	if a := spec.Affinity; a != nil && a.NodeAffinity != nil {
		if required := a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution; required != nil {
			r.Affinity = []scheduling.Term{}
			for i := range required.NodeSelectorTerms {
				r.Affinity = append(r.Affinity, termOf(&required.NodeSelectorTerms[i]))
			}
		}
		for i := range a.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
			p := &a.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution[i]
			r.Preferred = append(r.Preferred, scheduling.PreferredTerm{Weight: p.Weight, Term: termOf(&p.Preference)})
		}
	}
	if a := spec.Affinity; a != nil && a.PodAffinity != nil {
		r.Near = affinityTerms(a.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution)
		r.Weighted = weightedAffinityTerms(a.PodAffinity.PreferredDuringSchedulingIgnoredDuringExecution, 1)
	}
	if a := spec.Affinity; a != nil && a.PodAntiAffinity != nil {
		r.Apart = affinityTerms(a.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution)
		r.Weighted = append(r.Weighted, weightedAffinityTerms(a.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution, -1)...)
	}
	for i := range spec.TopologySpreadConstraints {
		r.Spreads = append(r.Spreads, spreadOf(&spec.TopologySpreadConstraints[i]))
	}
	for _, t := range spec.Tolerations {
		toleration := scheduling.Toleration{Key: t.Key, Op: tolerationOperators[t.Operator], Value: t.Value, Effect: taintEffects[t.Effect], Seconds: -1}
		if t.TolerationSeconds != nil {
			toleration.Seconds = max(0, *t.TolerationSeconds)
		}
		r.Tolerations = append(r.Tolerations, toleration)
	}
	return scheduling.NewRules(r)
}

func affinityTerms(terms []corev1.PodAffinityTerm) []scheduling.AffinityTerm {
	var out []scheduling.AffinityTerm
	for i := range terms {
		out = append(out, affinityTerm(&terms[i]))
	}
	return out
}

func affinityTerm(t *corev1.PodAffinityTerm) scheduling.AffinityTerm {
	out := scheduling.AffinityTerm{Topology: t.TopologyKey, Peers: scheduling.Peers{Namespaces: t.Namespaces, Same: t.MatchLabelKeys, Differ: t.MismatchLabelKeys}}
	out.Peers.Labels, out.Peers.MatchNone = selectorMatches(t.LabelSelector)
	if t.NamespaceSelector != nil {
		out.Peers.ByLabels = true
		out.Peers.In, _ = selectorMatches(t.NamespaceSelector)
	}
	return out
}

func weightedAffinityTerms(terms []corev1.WeightedPodAffinityTerm, sign int32) []scheduling.WeightedAffinityTerm {
	var out []scheduling.WeightedAffinityTerm
	for i := range terms {
		out = append(out, scheduling.WeightedAffinityTerm{Weight: sign * terms[i].Weight, AffinityTerm: affinityTerm(&terms[i].PodAffinityTerm)})
	}
	return out
}

func spreadOf(c *corev1.TopologySpreadConstraint) scheduling.Spread {
	out := scheduling.Spread{
		AffinityTerm: scheduling.AffinityTerm{Topology: c.TopologyKey, Peers: scheduling.Peers{Same: c.MatchLabelKeys}},
		MaxSkew:      c.MaxSkew, MinDomains: 1, Soft: c.WhenUnsatisfiable == corev1.ScheduleAnyway,
		AllNodes:  c.NodeAffinityPolicy != nil && *c.NodeAffinityPolicy == corev1.NodeInclusionPolicyIgnore,
		Tolerated: c.NodeTaintsPolicy != nil && *c.NodeTaintsPolicy == corev1.NodeInclusionPolicyHonor,
	}
	if c.MinDomains != nil {
		out.MinDomains = *c.MinDomains
	}
	out.Peers.Labels, out.Peers.MatchNone = selectorMatches(c.LabelSelector)
	return out
}

// selectorMatches returns the requirements of a selector. A nil selector matches nothing.
func selectorMatches(s *metav1.LabelSelector) (all []scheduling.Match, matchesNone bool) {
	if s == nil {
		return nil, true
	}
	for _, key := range slices.Sorted(maps.Keys(s.MatchLabels)) {
		all = append(all, scheduling.Match{Key: key, Op: scheduling.In, Values: []string{s.MatchLabels[key]}})
	}
	for _, r := range s.MatchExpressions {
		all = append(all, scheduling.Match{Key: r.Key, Op: nodeOperators[corev1.NodeSelectorOperator(r.Operator)], Values: r.Values})
	}
	return all, false
}

func termOf(t *corev1.NodeSelectorTerm) scheduling.Term {
	return scheduling.Term{Labels: matchesOf(t.MatchExpressions), Names: matchesOf(t.MatchFields)}
}

func matchesOf(all []corev1.NodeSelectorRequirement) []scheduling.Match {
	var out []scheduling.Match
	for _, r := range all {
		out = append(out, scheduling.Match{Key: currentLabel(r.Key), Op: nodeOperators[r.Operator], Values: r.Values})
	}
	return out
}

// currentLabel maps deprecated node labels, which manifests still use, to their current names.
func currentLabel(key string) string {
	switch key {
	case "beta.kubernetes.io/os":
		return corev1.LabelOSStable
	case "beta.kubernetes.io/arch":
		return corev1.LabelArchStable
	}
	return key
}

func selectorOf(spec *corev1.PodSpec) map[string]string {
	if len(spec.NodeSelector) == 0 {
		return spec.NodeSelector
	}
	out := make(map[string]string, len(spec.NodeSelector))
	for key, value := range spec.NodeSelector {
		out[currentLabel(key)] = value
	}
	return out
}
