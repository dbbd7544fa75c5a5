package scheduling

import (
	"slices"
	"strings"
)

// An Effect is what a taint does to Pods that do not tolerate it.
type Effect uint8

const (
	AnyEffect        Effect = iota // of a Toleration: it tolerates all
	NoSchedule                     // none is placed there
	PreferNoSchedule               // others are placed there first
	NoExecute                      // none is placed there, and those that run there leave
)

// TaintUnschedulable is what a cordon counts as: who tolerates it by name is placed all the same.
const TaintUnschedulable = "node.kubernetes.io/unschedulable"

// A Taint keeps Pods away from a node.
type Taint struct {
	Key, Value string
	Effect     Effect
}

// String writes it as "skein taint" takes it: a toleration has to match the effect, too.
func (t Taint) String() string {
	effect := [...]string{NoSchedule: ":NoSchedule", PreferNoSchedule: ":PreferNoSchedule", NoExecute: ":NoExecute"}[t.Effect]
	if t.Value == "" {
		return t.Key + effect
	}
	return t.Key + "=" + t.Value + effect
}

// A Toleration lets a Pod onto a node in spite of taints.
type Toleration struct {
	Key    string // empty: any
	Op     Op     // In with one value, Exists, Greater or Less
	Value  string
	Effect Effect
	// Seconds is how long a Pod that runs there stays once the node has the taint; negative: for
	// ever.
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

// repelled returns the first taint of a node that keeps out Pods of a shape, nil if none does.
func (s *Shape) repelled(n *Node) *Taint {
	for i := range n.Taints {
		if t := &n.Taints[i]; t.Effect != PreferNoSchedule && !s.Rules.tolerates(t) {
			return t
		}
	}
	return nil
}

// tolerates tells whether a Pod names all of some taints by which Kubernetes marks the state of a node,
// and tolerates them for ever. That it tolerates everything is not enough: it would come back to the
// node that it was just moved from.
func (s *Shape) tolerates(keys ...string) bool {
	return s.Rules != nil && !slices.ContainsFunc(keys, func(key string) bool {
		return !slices.ContainsFunc(s.Rules.Tolerations, func(t Toleration) bool { return t.Key == key && t.Op == Exists && t.Seconds < 0 })
	})
}

// Endures says for how many seconds Pods of a shape may go on to run on a node that has just got a
// taint: negative is for ever.
func (s *Shape) Endures(t Taint) int64 {
	if t.Effect != NoExecute {
		return -1
	}
	return s.Rules.endures(&t)
}

// endures is for how many seconds the first toleration that covers a taint does so.
func (r *Rules) endures(taint *Taint) int64 {
	if r != nil {
		for i := range r.Tolerations {
			if t := &r.Tolerations[i]; t.covers(taint) {
				return t.Seconds
			}
		}
	}
	return 0
}

// taintDetail says which nodes keep Pods of a shape out, and by which taints.
func (v *View) taintDetail(s *Shape) string {
	by := map[string][]string{}
	for i := range v.nodes {
		n := &v.nodes[i]
		if !n.known {
			continue
		}
		if t := s.repelled(&n.Node); t != nil && v.suits(n, s).first() == Tainted {
			by[t.String()] = append(by[t.String()], n.Name)
		}
	}
	var out []string
	for _, taint := range sortedKeys(by) {
		verb := " keeps out"
		if len(by[taint]) > 1 {
			verb = " keep out"
		}
		out = append(out, namesText(by[taint])+verb+" what does not tolerate the taint "+taint)
	}
	return strings.Join(out, ", ")
}

// namesText lists some of the names, sorted.
func namesText(names []string) string {
	const most = 3
	names = slices.Sorted(slices.Values(names))
	if len(names) > most+1 {
		return strings.Join(names[:most], ", ") + " and others"
	}
	if last := len(names) - 1; last > 0 {
		return strings.Join(names[:last], ", ") + " and " + names[last]
	}
	return strings.Join(names, "")
}
