package scheduling

import (
	"slices"
	"strings"
)

// Effect is the effect of a taint on Pods that do not tolerate it.
type Effect uint8

const (
	AnyEffect        Effect = iota // in a Toleration: matches all effects
	NoSchedule                     // no new Pods are placed on the node
	PreferNoSchedule               // other nodes are preferred
	NoExecute                      // like NoSchedule, and running Pods are evicted
)

// TaintUnschedulable is the taint that a cordon is equivalent to. A Pod that tolerates it by name
// may be placed on a cordoned node.
const TaintUnschedulable = "node.kubernetes.io/unschedulable"

// Taint keeps Pods off a node.
type Taint struct {
	Key, Value string
	Effect     Effect
}

// String formats the taint as "skein taint" accepts it. It includes the effect, which a toleration
// must also match.
func (t Taint) String() string {
	effect := [...]string{NoSchedule: ":NoSchedule", PreferNoSchedule: ":PreferNoSchedule", NoExecute: ":NoExecute"}[t.Effect]
	if t.Value == "" {
		return t.Key + effect
	}
	return t.Key + "=" + t.Value + effect
}

// Toleration allows a Pod on a node with matching taints.
type Toleration struct {
	Key    string // empty matches any key
	Op     Op     // In with one value, Exists, Greater or Less
	Value  string
	Effect Effect
	// Seconds is how long a running Pod stays after its node gets the taint. Negative means
	// forever.
	Seconds int64
}

func (t *Toleration) covers(taint *Taint) bool {
	if t.Effect != AnyEffect && t.Effect != taint.Effect || t.Key != "" && t.Key != taint.Key {
		return false
	}
	switch t.Op {
	case Exists:
		return true
	case Greater:
		return compareNumbers(taint.Value, t.Value) > 0
	case Less:
		return compareNumbers(taint.Value, t.Value) < 0
	}
	return t.Value == taint.Value
}

func (r *Rules) tolerates(taint *Taint) bool {
	return r != nil && slices.ContainsFunc(r.Tolerations, func(t Toleration) bool { return t.covers(taint) })
}

// untoleratedTaint returns the first taint that keeps Pods of the shape off n, or nil.
func (s *Shape) untoleratedTaint(n *Node) *Taint {
	for i := range n.Taints {
		if t := &n.Taints[i]; t.Effect != PreferNoSchedule && !s.Rules.tolerates(t) {
			return t
		}
	}
	return nil
}

// tolerates reports whether the shape tolerates all of the given taints by name and without a time
// limit. The keys are those that Kubernetes uses to mark node conditions. A wildcard toleration is
// not enough, because the Pod would return to the node that it was just evicted from.
func (s *Shape) tolerates(keys ...string) bool {
	return s.Rules != nil && !slices.ContainsFunc(keys, func(key string) bool {
		return !slices.ContainsFunc(s.Rules.Tolerations, func(t Toleration) bool { return t.Key == key && t.Op == Exists && t.Seconds < 0 })
	})
}

// TolerationSeconds returns how long Pods of the shape may keep running after their node gets taint
// t. Negative means forever.
func (s *Shape) TolerationSeconds(t Taint) int64 {
	if t.Effect != NoExecute {
		return -1
	}
	return s.Rules.tolerationSeconds(&t)
}

// tolerationSeconds returns the Seconds of the first toleration that matches taint, or 0.
func (r *Rules) tolerationSeconds(taint *Taint) int64 {
	if r != nil {
		for i := range r.Tolerations {
			if t := &r.Tolerations[i]; t.covers(taint) {
				return t.Seconds
			}
		}
	}
	return 0
}

// taintDetail lists the taints that exclude Pods of a shape, with their nodes.
func (v *View) taintDetail(s *Shape) string {
	nodesByTaint := map[string][]string{}
	for i := range v.nodes {
		n := &v.nodes[i]
		if !n.known {
			continue
		}
		if t := s.untoleratedTaint(&n.Node); t != nil && v.staticFilters(n, s).first() == Tainted {
			nodesByTaint[t.String()] = append(nodesByTaint[t.String()], n.Name)
		}
	}
	var out []string
	for _, taint := range sortedKeys(nodesByTaint) {
		out = append(out, taint+" on "+namesText(nodesByTaint[taint]))
	}
	return strings.Join(out, "; ")
}

// namesText returns a sorted, possibly abbreviated list of names.
func namesText(names []string) string {
	const maxNames = 3
	names = slices.Sorted(slices.Values(names))
	if len(names) > maxNames+1 {
		return strings.Join(names[:maxNames], ", ") + " and others"
	}
	if last := len(names) - 1; last > 0 {
		return strings.Join(names[:last], ", ") + " and " + names[last]
	}
	return strings.Join(names, "")
}
