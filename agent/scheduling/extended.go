package scheduling

import (
	"fmt"
	"slices"
	"strings"
)

// A Request asks for units of an extended resource. Only a node that has the resource qualifies,
// even if Count is 0.
type Request struct {
	Name  string
	Count int64
}

// RequestsOf converts amounts by name to the form of [Shape.Extended].
func RequestsOf(amounts map[string]int64) (out []Request) {
	if len(amounts) == 0 {
		return nil
	}
	for _, name := range sortedKeys(amounts) {
		out = append(out, Request{name, amounts[name]})
	}
	return out
}

// Offered returns requests that need the same resources on a node, but no free units.
func Offered(requests []Request) []Request {
	out := slices.Clone(requests)
	for i := range out {
		out[i].Count = 0
	}
	return out
}

// Insufficient describes missing resources in Kubernetes' wording, which users search for.
func Insufficient(names []string) string {
	return "Insufficient " + strings.Join(names, ", Insufficient ")
}

// lacks reports whether a node has no units at all of a requested resource.
func (n *node) lacks(requests []Request) bool {
	return slices.ContainsFunc(requests, func(r Request) bool { return n.Extended[r.Name] == 0 })
}

func (n *node) freeUnits(name string) int64 { return max(n.Extended[name]-n.extendedUsed[name], 0) }

// exhausted reports whether a node has a requested resource, but too few free units of it.
func (n *node) exhausted(requests []Request) bool {
	return slices.ContainsFunc(requests, func(r Request) bool { return n.Extended[r.Name] > 0 && r.Count > n.freeUnits(r.Name) })
}

func (n *node) useExtended(requests []Request, sign int64) {
	for _, r := range requests {
		if n.extendedUsed == nil {
			n.extendedUsed = map[string]int64{}
		}

		n.extendedUsed[r.Name] += sign * r.Count
		if n.extendedUsed[r.Name] == 0 {
			delete(n.extendedUsed, r.Name)
		}
	}
}

// absentDetail names the requested resources that some node does not have.
func (v *View) absentDetail(s *Shape) string {
	var parts []string
	for _, r := range s.Extended {
		for i := range v.nodes {
			if n := &v.nodes[i]; n.known && n.Extended[r.Name] == 0 {
				parts = append(parts, Insufficient([]string{r.Name}))
				break
			}
		}
	}
	if s.Absent != "" {
		parts = append(parts, s.Absent)
	}
	return strings.Join(parts, ", ")
}

// extendedDetail describes the requested resources that are exhausted on an eligible node.
func (v *View) extendedDetail(s *Shape) string {
	var parts []string
	for _, r := range s.Extended {
		var free maxFree
		for i := range v.nodes {
			if n := &v.nodes[i]; n.known && n.exhausted([]Request{r}) && v.staticFilters(n, s) == 0 {
				free.observe(n.freeUnits(r.Name), n.Name)
			}
		}
		if free.node != "" {
			parts = append(parts, fmt.Sprintf("%s: needs %d, most free %d on %s", Insufficient([]string{r.Name}), r.Count, free.n, free.node))
		}
	}
	return strings.Join(parts, "; ")
}
