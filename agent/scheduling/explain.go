package scheduling

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/internal/nearest"
)

// maxNamed bounds how many Pods are named per rule.
const maxNamed = 3

// Explain is like [View.Refuse], but also names the Pods that conflict with p through
// anti-affinity. Finding them requires a scan of all placed Pods. That is too expensive to do for
// every pending Pod in a pass, so call Explain only for user requests.
func (v *View) Explain(p Pod) *Refusal {
	r := v.Refuse(p)
	if r == nil || p.Labels == nil {
		return r
	}
	for i := range r.Reasons {
		if reason := &r.Reasons[i]; reason.Filter == Apart || reason.Filter == Repelled {
			if text := v.conflicts(&p, reason.Filter); text != "" {
				reason.Detail = text
			}
		}
	}
	return r
}

// conflicts describes, rule by rule, the placed Pods that keep p off otherwise suitable nodes. If f
// is Apart, it checks p's anti-affinity. If f is Repelled, it checks the anti-affinity of the
// placed Pods.
func (v *View) conflicts(p *Pod, f Filter) string {
	byRule := map[string][]string{}
	suitable := map[string]map[int32]bool{}
	for key, at := range v.pods {
		rules := p.Shape.Rules
		holder := p.Labels
		other := at.labels
		if f == Repelled {
			rules = at.rules
			holder = at.labels
			other = p.Labels
		}
		if rules == nil || at.labels == nil || key == p.Key {
			continue
		}
		for i := range rules.Apart {
			rule := &rules.Apart[i]
			peers, ok := rule.Peers.resolve(holder)
			if !ok || !peers.matches(v, other) {
				continue
			}
			if suitable[rule.Topology] == nil {
				suitable[rule.Topology] = v.suitableDomains(p.Shape, rule.Topology)
			}
			if suitable[rule.Topology][v.axis(rule.Topology).domain[at.slot]] {
				text := within(rule.Topology) + " as " + peers.String()
				byRule[text] = append(byRule[text], "pod/"+strings.TrimPrefix(key, p.Labels.Namespace+"/")+" on "+v.nodes[at.slot].Name)
			}
		}
	}
	var out []string
	for text, pods := range byRule {
		if f == Repelled {
			out = append(out, "the podAntiAffinity of "+firstNames(pods)+" does not allow this Pod to run "+text)
		} else {
			out = append(out, "its podAntiAffinity does not allow it to run "+text+": "+firstNames(pods))
		}
	}
	slices.Sort(out)
	return strings.Join(out, "; ")
}

// suitableDomains returns the domains of label that contain a node that passes the static filters
// for s.
func (v *View) suitableDomains(s *Shape, label string) map[int32]bool {
	out := map[int32]bool{}
	for slot, domain := range v.axis(label).domain {
		if domain >= 0 && v.staticFilters(&v.nodes[slot], s) == 0 {
			out[domain] = true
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

// relaxHint describes how to relax the inter-Pod rules that are the only obstacle on a node.
func relaxHint(rules filterSet, node string) string {
	var steps []string
	if rules.has(Near) {
		steps = append(steps, "make its podAffinity preferred instead of required")
	}
	if rules.has(Apart) {
		steps = append(steps, "make its podAntiAffinity preferred instead of required")
	}
	if rules.has(Repelled) {
		steps = append(steps, "recreate those Pods with a preferred podAntiAffinity")
	}
	if rules.has(Unspread) || rules.has(Skewed) {
		steps = append(steps, "set whenUnsatisfiable: ScheduleAnyway in its topology spread constraint")
	}
	text := "to make it fit on " + node + ", " + strings.Join(steps, " and ")
	switch {
	case rules.only(Apart, Repelled):
		return "add a node without those Pods; or, " + text
	case rules.only(Unspread):
		return "add that label to the nodes; or, " + text
	}
	return text
}

// suggestLabel suggests a similar node label if s requires one that no node has.
func (v *View) suggestLabel(s *Shape) string {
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
		if similar := nearest.Label(m.Key, m.Values[0], sets); similar != "" {
			return "no node has " + m.Key + "=" + m.Values[0] + ": did you mean " + similar + "?"
		}
	}
	return ""
}
