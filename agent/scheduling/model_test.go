package scheduling

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

// model is a naive implementation of the rules in the Kubernetes documentation. It checks every Pod
// for every node.
type model struct {
	nodes []Node
	pods  []Pod // placed
}

func (m *model) node(name string) *Node {
	for i := range m.nodes {
		if m.nodes[i].Name == name {
			return &m.nodes[i]
		}
	}
	return nil
}

func (m *model) met(r Match, labels map[string]string) bool {
	value, present := labels[r.Key]
	switch r.Op {
	case In:
		return present && slices.Contains(r.Values, value)
	case NotIn:
		return !present || !slices.Contains(r.Values, value)
	case Exists:
		return present
	case Missing:
		return !present
	}
	var got, want int
	if _, err := fmt.Sscan(value, &got); err != nil || !present {
		return false
	}
	fmt.Sscan(r.Values[0], &want)
	return r.Op == Greater && got > want || r.Op == Less && got < want
}

func (m *model) allMet(all []Match, labels map[string]string) bool {
	for _, r := range all {
		if !m.met(r, labels) {
			return false
		}
	}
	return true
}

// selects reports whether a rule of the Pod owner selects the Pod other.
func (m *model) selects(p Peers, owner, other *Pod) bool {
	in := slices.Contains(p.Namespaces, other.Labels.Namespace) || p.ByLabels && m.allMet(p.In, namespaces[other.Labels.Namespace])
	if len(p.Namespaces) == 0 && !p.ByLabels {
		in = other.Labels.Namespace == owner.Labels.Namespace
	}
	if !in || p.MatchNone || !m.allMet(p.Labels, other.Labels.Set) {
		return false
	}
	for _, key := range p.Same {
		if value, present := owner.Labels.Set[key]; present && other.Labels.Set[key] != value {
			return false
		}
	}
	return true
}

// sameDomain reports whether two nodes are in the same topology domain.
func (m *model) sameDomain(topology, a, b string) bool {
	x, y := m.node(a), m.node(b)
	if x == nil || y == nil {
		return false
	}
	v, ok := x.Labels[topology]
	w, ok2 := y.Labels[topology]
	return ok && ok2 && v == w
}

func (m *model) tolerated(s *Shape, t Taint) bool {
	if s.Rules == nil {
		return false
	}
	for _, toleration := range s.Rules.Tolerations {
		if (toleration.Effect == AnyEffect || toleration.Effect == t.Effect) && (toleration.Key == "" || toleration.Key == t.Key) && (toleration.Op == Exists || toleration.Value == t.Value) {
			return true
		}
	}
	return false
}

func (m *model) toleratesTaints(s *Shape, n *Node) bool {
	for _, t := range n.Taints {
		if t.Effect != PreferNoSchedule && !m.tolerated(s, t) {
			return false
		}
	}
	return true
}

func (m *model) matchesNode(s *Shape, n *Node) bool {
	for k, v := range s.Selector {
		if got, present := n.Labels[k]; !present || got != v {
			return false
		}
	}
	if s.Rules == nil || s.Rules.Affinity == nil {
		return true
	}
	for _, t := range s.Rules.Affinity {
		if len(t.Labels) > 0 && m.allMet(t.Labels, n.Labels) {
			return true
		}
	}
	return false
}

// accepts reports whether a node accepts a Pod, ignoring capacity.
func (m *model) accepts(n *Node, p *Pod) bool {
	if !n.Ready || n.Cordoned || !m.toleratesTaints(p.Shape, n) || !m.matchesNode(p.Shape, n) {
		return false
	}
	for i := range m.pods { // anti-affinity of placed Pods
		if r := m.pods[i].Shape.Rules; r != nil {
			for _, a := range r.Apart {
				if m.selects(a.Peers, &m.pods[i], p) && m.sameDomain(a.Topology, n.Name, m.pods[i].Node) {
					return false
				}
			}
		}
	}
	r := p.Shape.Rules
	if r == nil {
		return true
	}
	for _, a := range r.Apart {
		for i := range m.pods {
			if m.selects(a.Peers, p, &m.pods[i]) && m.sameDomain(a.Topology, n.Name, m.pods[i].Node) {
				return false
			}
		}
	}
	return m.near(n, p) && m.spread(n, p)
}

func (m *model) near(n *Node, p *Pod) bool {
	near := p.Shape.Rules.Near
	meetsAll := func(other *Pod) bool {
		return !slices.ContainsFunc(near, func(a AffinityTerm) bool { return !m.selects(a.Peers, p, other) })
	}
	others := false
	found := 0
	for _, a := range near {
		if _, present := n.Labels[a.Topology]; !present {
			return false
		}
		inDomain := false
		for i := range m.pods {
			if meetsAll(&m.pods[i]) {
				others = true
				inDomain = inDomain || m.sameDomain(a.Topology, n.Name, m.pods[i].Node)
			}
		}
		if inDomain {
			found++
		}
	}
	return found == len(near) || !others && meetsAll(p)
}

func (m *model) spread(n *Node, p *Pod) bool {
	r := p.Shape.Rules
	for _, s := range r.Spreads {
		if s.Soft {
			continue
		}
		counts := map[string]int32{}
		for i := range m.nodes {
			o := &m.nodes[i]
			value, present := o.Labels[s.Topology]
			for _, other := range r.Spreads {
				if _, has := o.Labels[other.Topology]; !has && !other.Soft {
					present = false
				}
			}
			if !present || !o.Ready || o.Cordoned || !s.AllNodes && !m.matchesNode(p.Shape, o) || s.Tolerated && !m.toleratesTaints(p.Shape, o) {
				continue
			}
			counts[value] += 0
			for j := range m.pods {
				if q := &m.pods[j]; q.Node == o.Name && !q.Terminating && m.selects(s.Peers, p, q) {
					counts[value]++
				}
			}
		}
		value, present := n.Labels[s.Topology]
		if !present {
			return false
		}
		fewest := int32(1 << 30)
		for _, c := range counts {
			fewest = min(fewest, c)
		}
		if int32(len(counts)) < s.MinDomains {
			fewest = 0
		}
		count := counts[value]
		if m.selects(s.Peers, p, p) {
			count++
		}
		if count-fewest > s.MaxSkew {
			return false
		}
	}
	return true
}

var namespaces = map[string]map[string]string{"a": {"env": "prod"}, "b": {"env": "test"}}

// drawWithRules generates nodes and Pods with all kinds of rules. Capacity is always sufficient, so
// only the rules decide.
func drawWithRules(t *rapid.T) (nodes []Node, running, waiting []Pod) {
	for i := range rapid.IntRange(1, 7).Draw(t, "nodes") {
		n := newNode(fmt.Sprintf("n%d", i))
		n.Ready = rapid.IntRange(0, 7).Draw(t, "ready") > 0
		n.Cordoned = rapid.IntRange(0, 7).Draw(t, "cordoned") == 0
		if zone := rapid.SampledFrom([]string{"", "x", "y", "z"}).Draw(t, "zone"); zone != "" {
			n.Zone = zone
			n.Labels["zone"] = zone
		}
		if rapid.IntRange(0, 2).Draw(t, "has a disk") > 0 {
			n.Labels["disk"] = rapid.SampledFrom([]string{"ssd", "hdd", "3"}).Draw(t, "disk")
		}
		if rapid.IntRange(0, 3).Draw(t, "tainted") == 0 {
			n.Taints = []Taint{{Key: "team", Value: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "team"), Effect: Effect(rapid.IntRange(1, 3).Draw(t, "effect"))}}
		}
		nodes = append(nodes, n)
	}
	topology := rapid.SampledFrom([]string{"kubernetes.io/hostname", "zone", "zone", "rack"})
	peers := rapid.Custom(func(t *rapid.T) Peers {
		p := Peers{Labels: rapid.SampledFrom([][]Match{nil, {{Key: "app", Values: []string{"web"}}}, {{Key: "app", Values: []string{"db"}}}, {{Key: "app", Op: NotIn, Values: []string{"db"}}}}).Draw(t, "labels")}
		switch rapid.IntRange(0, 9).Draw(t, "whose") {
		case 0:
			p.Namespaces = []string{"b"}
		case 1:
			p.ByLabels = true
			p.In = []Match{{Key: "env", Values: []string{"prod"}}}
		case 2:
			p.MatchNone = true
		case 3:
			p.Same = []string{"version"}
		}
		return p
	})
	near := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) AffinityTerm {
		return AffinityTerm{Topology: topology.Draw(t, "topology"), Peers: peers.Draw(t, "peers")}
	}), 0, 2)
	rules := rapid.Custom(func(t *rapid.T) *Rules {
		var r Rules
		switch rapid.IntRange(0, 7).Draw(t, "rule") {
		case 0:
			r.Affinity = []Term{{Labels: []Match{{Key: "disk", Op: Op(rapid.IntRange(0, 5).Draw(t, "op")), Values: []string{"2"}}}}, {}}
		case 1:
			r.Near = near.Draw(t, "near")
		case 2, 3:
			r.Apart = near.Draw(t, "apart")
		case 4, 5:
			for _, n := range near.Draw(t, "spread") {
				r.Spreads = append(r.Spreads, Spread{
					AffinityTerm: n, MaxSkew: rapid.Int32Range(1, 2).Draw(t, "skew"), MinDomains: rapid.Int32Range(1, 3).Draw(t, "domains"),
					Soft: rapid.IntRange(0, 3).Draw(t, "soft") == 0, AllNodes: rapid.Bool().Draw(t, "all nodes"), Tolerated: rapid.Bool().Draw(t, "tolerated"),
				})
			}
		case 6:
			for _, n := range near.Draw(t, "liked") {
				r.Weighted = append(r.Weighted, WeightedAffinityTerm{Weight: rapid.Int32Range(-100, 100).Draw(t, "weight"), AffinityTerm: n})
			}
		}
		if rapid.Bool().Draw(t, "tolerates") {
			r.Tolerations = []Toleration{{Key: "team", Value: "a", Effect: Effect(rapid.IntRange(0, 3).Draw(t, "effect"))}}
		}
		return NewRules(r)
	})
	shapes := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) *Shape { return &Shape{CPU: 1, Rules: rules.Draw(t, "rules")} }), 1, 4).Draw(t, "shapes")
	var labels []*Labels
	for _, ns := range []string{"a", "b"} {
		for _, app := range []string{"web", "db"} {
			labels = append(labels, &Labels{Namespace: ns, Set: map[string]string{"app": app, "version": "1"}}, &Labels{Namespace: ns, Set: map[string]string{"app": app, "version": "2"}})
		}
	}
	pod := func(kind string, i int) Pod {
		return Pod{
			Key: fmt.Sprintf("%s/%d", kind, i), Owner: rapid.SampledFrom([]string{"", "web", "db"}).Draw(t, "owner"),
			Shape: rapid.SampledFrom(shapes).Draw(t, "shape"), Labels: rapid.SampledFrom(labels).Draw(t, "who"),
		}
	}
	for i := range rapid.IntRange(0, 6).Draw(t, "running") {
		p := pod("running", i)
		p.Node = fmt.Sprintf("n%d", rapid.IntRange(0, 7).Draw(t, "on"))
		p.Terminating = rapid.IntRange(0, 4).Draw(t, "leaving") == 0
		running = append(running, p)
	}
	for i := range rapid.IntRange(1, 12).Draw(t, "waiting") {
		waiting = append(waiting, pod("waiting", i))
	}
	return nodes, running, waiting
}

func buildWithNamespaces(nodes []Node, running []Pod) *View {
	v := build(nodes, running)
	for name, labels := range namespaces {
		v.PutNamespace(name, labels)
	}
	return v
}

func (m *model) check(t *rapid.T, p Pod, c Choice) {
	var accepting []string
	for i := range m.nodes {
		if m.accepts(&m.nodes[i], &p) {
			accepting = append(accepting, m.nodes[i].Name)
		}
	}
	switch {
	case c.Node == "" && len(accepting) > 0:
		t.Fatalf("%s was refused although %v accept it: %s\nrules %+v", p.Key, accepting, c.Refused, p.Shape.Rules)
	case c.Node != "" && !slices.Contains(accepting, c.Node):
		t.Fatalf("%s was placed on %s, but only %v accept it", p.Key, c.Node, accepting)
	case c.Node != "":
		p.Node = c.Node
		m.pods = append(m.pods, p)
	}
}

// A Pod is placed only where Kubernetes' rules allow it, and is refused only if they allow no node.
// This holds whether Pods are scheduled one by one or together.
func TestChooseMatchesModel(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		nodes, running, waiting := drawWithRules(t)
		m := &model{nodes: nodes, pods: slices.Clone(running)}
		v := buildWithNamespaces(nodes, running)
		for _, p := range waiting {
			c := Choose(v, []Pod{p})[0]
			m.check(t, p, c)
			if c.Node != "" {
				p.Node = c.Node
				v.PutPod(p)
			}
		}
	})
}

func TestChooseBatchMatchesModel(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		nodes, running, waiting := drawWithRules(t)
		m := &model{nodes: nodes, pods: slices.Clone(running)}
		v := buildWithNamespaces(nodes, running)
		got := Choose(v, waiting)
		for k := range (&chooser{view: v, pods: waiting}).classes() { // in placement order
			for _, i := range k.pods {
				m.check(t, waiting[i], got[i])
			}
		}
	})
}

// Incrementally updated counts must equal a full recount.
func TestGroupCountsDoNotDrift(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		nodes, running, waiting := drawWithRules(t)
		v := buildWithNamespaces(nodes, running)
		Choose(v, waiting)
		for _, p := range running {
			if rapid.Bool().Draw(t, "goes") {
				v.RemovePod(p.Key)
			} else if rapid.Bool().Draw(t, "moves") {
				p.Node = "n0"
				v.PutPod(p)
			}
		}
		Choose(v, waiting)
		counts := func() map[string][]int32 {
			out := map[string][]int32{}
			for key, g := range v.byKey {
				out[key] = slices.Clone(g.counts)
				for _, h := range g.holders {
					if h.total > 0 {
						out[fmt.Sprint(key, " held by ", h.topology, h.weight)] = slices.Clone(h.counts)
					}
				}
			}
			return out
		}
		got := counts()
		v.regroup()
		for key, want := range counts() {
			for slot := range max(len(want), len(got[key])) {
				if at(want, slot) != at(got[key], slot) {
					t.Fatalf("%s: counts = %v, want %v", key, got[key], want)
				}
			}
		}
	})
}

func at(list []int32, i int) int32 {
	if i < len(list) {
		return list[i]
	}
	return 0
}
