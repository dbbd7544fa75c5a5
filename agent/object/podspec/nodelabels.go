package podspec

import (
	"iter"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/nearest"
)

// NodeLabels are the labels of all nodes, a set for each.
type NodeLabels = iter.Seq[map[string]string]

// Tolerates tells whether a Pod tolerates a taint, if only for a time.
func Tolerates(s *corev1.PodSpec, t *corev1.Taint) bool {
	return slices.ContainsFunc(s.Tolerations, func(by corev1.Toleration) bool {
		return (by.Effect == "" || by.Effect == t.Effect) && (by.Key == "" || by.Key == t.Key) && (by.Operator != "" && by.Operator != corev1.TolerationOpEqual || by.Value == t.Value)
	})
}

// Misspelt asks about each label that a Pod requires of its node and no node has, where one has a
// label like it.
func Misspelt(s *corev1.PodSpec, nodes NodeLabels) (out []string) {
	ask := func(key, value string) {
		if key == "beta."+corev1.LabelOSStable || key == "beta."+corev1.LabelArchStable {
			key = strings.TrimPrefix(key, "beta.")
		}
		if meant := nearest.Label(key, value, nodes); meant != "" {
			out = append(out, "no node has the label "+key+"="+value+"; did you mean "+meant+"?")
		}
	}
	for _, key := range slices.Sorted(maps.Keys(s.NodeSelector)) {
		ask(key, s.NodeSelector[key])
	}
	if a := s.Affinity; a != nil && a.NodeAffinity != nil && a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution != nil {
		for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
			for _, m := range term.MatchExpressions {
				if m.Operator == corev1.NodeSelectorOpIn && len(m.Values) == 1 {
					ask(m.Key, m.Values[0])
				}
			}
		}
	}
	return out
}

// MissingTopology tells of the rules of a Pod whose topologyKey no node has, and what comes of that.
// Preferences are told of only where the key looks like a typing error: many charts prefer other zones.
func MissingTopology(s *corev1.PodSpec, nodes NodeLabels) (out []string) {
	const waits, idle = "its Pods will wait", "that has no effect"
	check := func(rule, key, effect string) {
		if key == corev1.LabelHostname {
			return
		}
		for set := range nodes {
			if _, there := set[key]; there {
				return
			}
		}
		text := "no node has the label " + key + ", the topologyKey of its " + rule + ", so " + effect
		switch meant := nearest.Key(key, nodes); {
		case meant != "":
			text += "; did you mean " + meant + "?"
		case effect == idle:
			return
		default:
			text += "; set it on each node: \"skein label node NAME " + key + "=VALUE\""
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
			check(rule, preferred[i].PodAffinityTerm.TopologyKey, idle)
		}
	}
	if s.Affinity != nil {
		if a := s.Affinity.PodAntiAffinity; a != nil {
			terms("podAntiAffinity", "that keeps no Pods apart", a.RequiredDuringSchedulingIgnoredDuringExecution, a.PreferredDuringSchedulingIgnoredDuringExecution)
		}
		if a := s.Affinity.PodAffinity; a != nil {
			terms("podAffinity", waits, a.RequiredDuringSchedulingIgnoredDuringExecution, a.PreferredDuringSchedulingIgnoredDuringExecution)
		}
	}
	for i := range s.TopologySpreadConstraints {
		c, effect := &s.TopologySpreadConstraints[i], waits
		if c.WhenUnsatisfiable == corev1.ScheduleAnyway {
			effect = idle
		}
		check("topologySpreadConstraints", c.TopologyKey, effect)
	}
	return out
}
