package podspec

import (
	"iter"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/internal/nearest"
)

// NodeLabels yields the labels of each node.
type NodeLabels = iter.Seq[map[string]string]

// Tolerates reports whether a Pod tolerates a taint, even if only temporarily.
func Tolerates(s *corev1.PodSpec, t *corev1.Taint) bool {
	return slices.ContainsFunc(s.Tolerations, func(tol corev1.Toleration) bool {
		return (tol.Effect == "" || tol.Effect == t.Effect) && (tol.Key == "" || tol.Key == t.Key) && (tol.Operator != "" && tol.Operator != corev1.TolerationOpEqual || tol.Value == t.Value)
	})
}

// MisspelledLabels suggests a correction for each required node label that no node has but that
// resembles an existing label.
func MisspelledLabels(s *corev1.PodSpec, nodes NodeLabels) (out []string) {
	check := func(key, value string) {
		if key == "beta."+corev1.LabelOSStable || key == "beta."+corev1.LabelArchStable {
			key = strings.TrimPrefix(key, "beta.")
		}
		if suggestion := nearest.Label(key, value, nodes); suggestion != "" {
			out = append(out, "no node has the label "+key+"="+value+"; did you mean "+suggestion+"?")
		}
	}
	for _, key := range slices.Sorted(maps.Keys(s.NodeSelector)) {
		check(key, s.NodeSelector[key])
	}
	if a := s.Affinity; a != nil && a.NodeAffinity != nil && a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution != nil {
		for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
			for _, m := range term.MatchExpressions {
				if m.Operator == corev1.NodeSelectorOpIn && len(m.Values) == 1 {
					check(m.Key, m.Values[0])
				}
			}
		}
	}
	return out
}

// MissingTopology returns a warning for each rule whose topologyKey no node has. Preferred rules
// are only reported if the key looks like a typo, because many charts prefer to spread across
// zones.
func MissingTopology(s *corev1.PodSpec, nodes NodeLabels) (out []string) {
	const pending, noEffect = "its Pods will stay pending", "the rule has no effect"
	check := func(rule, key, effect string) {
		if key == corev1.LabelHostname {
			return
		}
		for set := range nodes {
			if _, ok := set[key]; ok {
				return
			}
		}
		text := "no node has the label " + key + " (the topologyKey in " + rule + "), so " + effect
		switch suggestion := nearest.Key(key, nodes); {
		case suggestion != "":
			text += "; did you mean " + suggestion + "?"
		case effect == noEffect:
			return
		default:
			text += "; run \"skein label node NAME " + key + "=VALUE\" to label each node"
		}
		if !slices.Contains(out, text) {
			out = append(out, text)
		}
	}
	terms := func(rule, effect string, required []corev1.PodAffinityTerm, preferred []corev1.WeightedPodAffinityTerm) {
		for i := range required {
			check(rule, required[i].TopologyKey, effect)
		}
		for i := range preferred {
			check(rule, preferred[i].PodAffinityTerm.TopologyKey, noEffect)
		}
	}
	if s.Affinity != nil {
		if a := s.Affinity.PodAntiAffinity; a != nil {
			terms("podAntiAffinity", "the rule does not keep Pods apart", a.RequiredDuringSchedulingIgnoredDuringExecution, a.PreferredDuringSchedulingIgnoredDuringExecution)
		}
		if a := s.Affinity.PodAffinity; a != nil {
			terms("podAffinity", pending, a.RequiredDuringSchedulingIgnoredDuringExecution, a.PreferredDuringSchedulingIgnoredDuringExecution)
		}
	}
	for i := range s.TopologySpreadConstraints {
		c := &s.TopologySpreadConstraints[i]
		effect := pending
		if c.WhenUnsatisfiable == corev1.ScheduleAnyway {
			effect = noEffect
		}
		check("topologySpreadConstraints", c.TopologyKey, effect)
	}
	return out
}
