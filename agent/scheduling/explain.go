package scheduling

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/nearest"
)

// maxNamed bounds how many Pods are named that one rule is about.
const maxNamed = 3

// Explain is [View.Refuse] for a person who asks: it also names the Pods that anti-affinity keeps this
// one from. That takes a look at every placed Pod, which a pass cannot afford for each that waits.
func (v *View) Explain(p Pod) *Refusal {
	r := v.Refuse(p)
	if r == nil || p.Labels == nil {
		return r
	}
	for i := range r.Reasons {
		if one := &r.Reasons[i]; one.Filter == Apart || one.Filter == Repelled {
			if text := v.opponents(&p, one.Filter); text != "" {
				one.Detail = text
			}
		}
	}
	return r
}

// opponents names the placed Pods that keep a Pod from nodes which would suit it, rule by rule: by its
// own rules for Apart, by theirs for Repelled.
func (v *View) opponents(p *Pod, f Filter) string {
	byRule, suiting := map[string][]string{}, map[string]map[int32]bool{}
	for key, at := range v.pods {
		rules, holder, other := p.Shape.Rules, p.Labels, at.labels
		if f == Repelled {
			rules, holder, other = at.rules, at.labels, p.Labels
		}
		if rules == nil || at.labels == nil || key == p.Key {
			continue
		}
		for i := range rules.Apart {
			rule := &rules.Apart[i]
			peers, some := rule.Peers.of(holder)
			if !some || !peers.has(v, other) {
				continue
			}
			if suiting[rule.Topology] == nil {
				suiting[rule.Topology] = v.suitingParts(p.Shape, rule.Topology)
			}
			if suiting[rule.Topology][v.axis(rule.Topology).of[at.slot]] {
				text := within(rule.Topology) + " as " + peers.String()
				byRule[text] = append(byRule[text], "pod/"+strings.TrimPrefix(key, p.Labels.Namespace+"/")+" on "+v.nodes[at.slot].Name)
			}
		}
	}
	var out []string
	for text, pods := range byRule {
		if f == Repelled {
			out = append(out, "by their podAntiAffinity, "+firstNames(pods)+" must not be "+text)
		} else {
			out = append(out, "by its podAntiAffinity, it must not be "+text+": "+firstNames(pods))
		}
	}
	slices.Sort(out)
	return strings.Join(out, "; ")
}

// suitingParts are the parts of the cluster, by a label, with a node that suits a shape.
func (v *View) suitingParts(s *Shape, label string) map[int32]bool {
	out := map[int32]bool{}
	for slot, part := range v.axis(label).of {
		if part >= 0 && v.suits(&v.nodes[slot], s) == 0 {
			out[part] = true
		}
	}
	return out
}

func firstNames(all []string) string {
	slices.Sort(all)
	all = slices.Compact(all)
	if more := len(all) - maxNamed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(all[:maxNamed], ", "), more)
	}
	return strings.Join(all, ", ")
}

// relaxed says how the rules about other Pods are given up that alone keep a Pod from a node.
func relaxed(rules filterSet, node string) string {
	var steps []string
	if rules.has(Near) {
		steps = append(steps, "make its podAffinity preferred")
	}
	if rules.has(Apart) {
		steps = append(steps, "make its podAntiAffinity preferred")
	}
	if rules.has(Repelled) {
		steps = append(steps, "replace those Pods by ones whose podAntiAffinity is preferred")
	}
	if rules.has(Unspread) || rules.has(Skewed) {
		steps = append(steps, "give its spread whenUnsatisfiable: ScheduleAnyway")
	}
	text := "to make it fit on " + node + ", " + strings.Join(steps, " and ")
	switch {
	case rules.only(Apart, Repelled):
		return "add a node away from those Pods; or, " + text
	case rules.only(Unspread):
		return "give the nodes that label; or, " + text
	}
	return text
}

// misspelt asks about a label that a shape needs and no node has, if one has a label like it.
func (v *View) misspelt(s *Shape) string {
	sets := func(yield func(map[string]string) bool) {
		for i := range v.nodes {
			if n := &v.nodes[i]; n.known && !yield(n.Labels) {
				return
			}
		}
	}
	var needs []Match
	for _, key := range sortedKeys(s.Selector) {
		needs = append(needs, Match{Key: key, Op: In, Values: []string{s.Selector[key]}})
	}
	for _, term := range s.Rules.affinity() {
		needs = append(needs, term.Labels...)
	}
	for _, m := range needs {
		if m.Op != In || len(m.Values) != 1 {
			continue
		}
		if meant := nearest.Label(m.Key, m.Values[0], sets); meant != "" {
			return "no node has " + m.Key + "=" + m.Values[0] + ": did you mean " + meant + "?"
		}
	}
	return ""
}
