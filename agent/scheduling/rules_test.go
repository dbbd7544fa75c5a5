package scheduling

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func labeled(pairs ...string) func(*Node) {
	return func(n *Node) {
		for i := 0; i < len(pairs); i += 2 {
			n.Labels[pairs[i]] = pairs[i+1]
		}
	}
}

func tainted(key, value string, effect Effect) func(*Node) {
	return func(n *Node) { n.Taints = append(n.Taints, Taint{key, value, effect}) }
}

func labelIn(key string, values ...string) Match { return Match{Key: key, Values: values} }

// app returns the labels of a Pod of the named application.
func app(name string) *Labels {
	return &Labels{Namespace: "default", Set: map[string]string{"app": name}}
}

// withApp returns a term that selects the Pods of the named application.
func withApp(topology, name string) AffinityTerm {
	return AffinityTerm{Topology: topology, Peers: Peers{Labels: []Match{labelIn("app", name)}}}
}

const (
	host = "kubernetes.io/hostname"
	zone = "topology.kubernetes.io/zone"
)

func TestRuleRefusals(t *testing.T) {
	db := Pod{Key: "default/db-0", Shape: &Shape{}, Labels: app("db"), Node: "n1"}
	antiAffine := db
	antiAffine.Shape = &Shape{Rules: NewRules(Rules{Apart: []AffinityTerm{withApp(host, "web")}})}
	tests := map[string]struct {
		nodes   []Node
		running []Pod
		rules   Rules
		want    string
	}{
		"a taint": {
			nodes: []Node{newNode("n1", cordoned), newNode("n2", tainted("team", "data", NoSchedule))},
			want: "0/2 nodes fit: 1 cordoned, 1 with an untolerated taint (team=data:NoSchedule on n2); " +
				"uncordon n1 to make it fit",
		},
		"a taint on every node": {
			nodes: []Node{newNode("n1", tainted("team", "data", NoSchedule)), newNode("n2", tainted("team", "data", NoExecute)), newNode("n3", tainted("gpu", "", NoSchedule))},
			want: "0/3 nodes fit: 3 with an untolerated taint (gpu:NoSchedule on n3; team=data:NoExecute on " +
				"n2; team=data:NoSchedule on n1); add a toleration for team=data:NoSchedule to make it fit " +
				"on n1, or remove the taint",
		},
		"a toleration of another effect": {
			nodes: []Node{newNode("n1", tainted("team", "data", NoExecute)), newNode("n2", tainted("team", "data", NoExecute))},
			rules: Rules{Tolerations: []Toleration{{Key: "team", Op: In, Value: "data", Effect: NoSchedule}}},
			want: "0/2 nodes fit: 2 with an untolerated taint (team=data:NoExecute on n1 and n2); add a " +
				"toleration for team=data:NoExecute to make it fit on n1, or remove the taint",
		},
		"unsatisfiable node affinity": {
			nodes: []Node{newNode("n1", labeled("disk", "hdd")), newNode("n2")},
			rules: Rules{Affinity: []Term{{Labels: []Match{labelIn("disk", "ssd", "nvme"), {Key: "old", Op: Missing}}}}},
			want:  "0/2 nodes fit: 2 not matching the node affinity (needs disk in (ssd, nvme) and no label old)",
		},
		"pod affinity": {
			nodes: []Node{newNode("n1"), newNode("n2")},
			rules: Rules{Near: []AffinityTerm{withApp(host, "db")}},
			want: "0/2 nodes fit: 2 not matching Pod affinity (it must be on the same node as Pods with " +
				"app=db); to make it fit on n1, make its podAffinity preferred instead of required",
		},
		"pod anti-affinity": {
			nodes: []Node{newNode("n1", labeled(zone, "a")), newNode("n2", labeled(zone, "a"))}, running: []Pod{db},
			rules: Rules{Apart: []AffinityTerm{withApp(zone, "db")}},
			want: "0/2 nodes fit: 2 not matching Pod anti-affinity (it must not be in the same zone as Pods " +
				"with app=db); add a node without those Pods; or, to make it fit on n1, make its " +
				"podAntiAffinity preferred instead of required",
		},
		"anti-affinity of a placed Pod": {
			nodes: []Node{newNode("n1")}, running: []Pod{antiAffine},
			want: "0/1 nodes fit: 1 excluded by other Pods' anti-affinity (they must not be on the same node " +
				"as this Pod); add a node without those Pods; or, to make it fit on n1, recreate those " +
				"Pods with a preferred podAntiAffinity",
		},
		"a spread over a label that no node has": {
			nodes: []Node{newNode("n1"), newNode("n2")},
			rules: Rules{Spreads: []Spread{{AffinityTerm: withApp("rack", "web"), MaxSkew: 1, MinDomains: 1}}},
			want: "0/2 nodes fit: 2 without the topology spread label (no node has the label rack); add that " +
				"label to the nodes; or, to make it fit on n1, set whenUnsatisfiable: ScheduleAnyway in " +
				"its topology spread constraint",
		},
		"a spread that would be uneven": {
			nodes:   []Node{newNode("n1"), newNode("n2", func(n *Node) { n.Pods = 0 })},
			running: []Pod{{Key: "default/web-0", Shape: &Shape{}, Labels: app("web"), Node: "n1"}},
			rules:   Rules{Spreads: []Spread{{AffinityTerm: withApp(host, "web"), MaxSkew: 1, MinDomains: 1}}},
			want: "0/2 nodes fit: 1 exceeding the topology spread's maxSkew (nodes may differ by at most 1 " +
				"in the number of Pods with app=web), 1 at the Pod limit; to make it fit on n1, set " +
				"whenUnsatisfiable: ScheduleAnyway in its topology spread constraint",
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			v := view(tt.nodes...)
			for _, p := range tt.running {
				v.PutPod(p)
			}
			got := v.Refuse(Pod{Key: "default/web-1", Shape: &Shape{Rules: NewRules(tt.rules)}, Labels: app("web")})
			if got == nil {
				t.Fatal("the Pod was placed, want a refusal")
			}
			if got.String() != tt.want {
				t.Errorf("refused with\n got %q\nwant %q", got, tt.want)
			}
		})
	}
}

func TestPreferences(t *testing.T) {
	tests := map[string]struct {
		nodes   []Node
		running []Pod
		rules   Rules
		count   int
		want    map[string]int
	}{
		"the heavier of two terms": {
			nodes: []Node{newNode("a", labeled("disk", "hdd")), newNode("b", labeled("disk", "ssd"))},
			rules: Rules{Preferred: []PreferredTerm{{10, Term{Labels: []Match{labelIn("disk", "hdd")}}}, {20, Term{Labels: []Match{labelIn("disk", "ssd")}}}}},
			want:  map[string]int{"b": 2},
		},
		"PreferNoSchedule taint": {
			nodes: []Node{newNode("a", tainted("slow", "", PreferNoSchedule)), newNode("b")},
			want:  map[string]int{"b": 2},
		},
		"preferred pod affinity": {
			nodes: []Node{newNode("a"), newNode("b")}, running: []Pod{{Key: "default/db", Shape: &Shape{CPU: 2000}, Labels: app("db"), Node: "b"}},
			rules: Rules{Weighted: []WeightedAffinityTerm{{50, withApp(host, "db")}}},
			want:  map[string]int{"b": 2},
		},
		"preferred anti-affinity to itself": {
			nodes: []Node{newNode("a", labeled("disk", "ssd")), newNode("b"), newNode("c")},
			rules: Rules{Weighted: []WeightedAffinityTerm{{-100, withApp(host, "web")}}, Preferred: []PreferredTerm{{10, Term{Labels: []Match{labelIn("disk", "ssd")}}}}},
			count: 4, want: map[string]int{"a": 2, "b": 1, "c": 1},
		},
		"soft spread": {
			nodes: []Node{newNode("a", labeled(zone, "x")), newNode("b", labeled(zone, "x")), newNode("c", labeled(zone, "y"))},
			rules: Rules{Spreads: []Spread{{AffinityTerm: withApp(zone, "web"), MaxSkew: 1, MinDomains: 1, Soft: true}}},
			count: 4, want: map[string]int{"a": 1, "b": 1, "c": 2},
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			v := view(tt.nodes...)
			for _, p := range tt.running {
				v.PutPod(p)
			}
			pods := replicas("", max(tt.count, 2), Shape{CPU: 1, Rules: NewRules(tt.rules)})
			for i := range pods {
				pods[i].Labels = app("web")
			}
			if diff := cmp.Diff(tt.want, perNode(Choose(v, pods))); diff != "" {
				t.Errorf("Pods per node (-want +got):\n%s", diff)
			}
		})
	}
}

func TestPreferencesOfPlacedPods(t *testing.T) {
	const theirs, own = "it best matched the preferences of running Pods", "it best matched the Pod's preferences"
	prefers := func(weight int32, topology, name string) Rules {
		return Rules{Weighted: []WeightedAffinityTerm{{weight, withApp(topology, name)}}}
	}
	onSSD := func(weight int32) Rules {
		return Rules{Preferred: []PreferredTerm{{weight, Term{Labels: []Match{labelIn("disk", "ssd")}}}}}
	}
	// Node a is the emptiest and has the SSD. b and c share a zone, and b is emptier than c.
	for name, tt := range map[string]struct {
		running, rules Rules
		on, want       string
		penalty        int // penalty of the runner-up
		why            string
	}{
		"preferred affinity":              {running: prefers(30, host, "web"), on: "c", want: "c", penalty: 30, why: theirs},
		"preferred anti-affinity":         {running: prefers(-30, zone, "web"), on: "a", want: "b", why: "it had the most free capacity"},
		"required affinity":               {running: Rules{Near: []AffinityTerm{withApp(host, "web")}}, on: "c", want: "c", penalty: 1, why: theirs},
		"required terms count separately": {running: Rules{Near: []AffinityTerm{withApp(zone, "cache"), withApp(host, "web")}}, on: "c", want: "c", penalty: 1, why: theirs},
		"preference for other Pods":       {running: prefers(30, host, "cache"), on: "c", want: "a", why: "it had the most free capacity"},
		"outweighs the Pod's own":         {running: prefers(30, host, "web"), rules: onSSD(20), on: "c", want: "c", penalty: 30, why: theirs},
		"outweighed by the Pod's own":     {running: prefers(30, host, "web"), rules: onSSD(40), on: "c", want: "a", penalty: 40, why: own},
	} {
		for _, count := range []int{1, 2} {
			t.Run(fmt.Sprint(name, ", ", count), func(t *testing.T) {
				v := view(newNode("a", labeled(zone, "x", "disk", "ssd")), newNode("b", labeled(zone, "y")), newNode("c", labeled(zone, "y")))
				v.PutPod(Pod{Key: "default/small", Shape: &Shape{CPU: 1000}, Node: "b"})
				v.PutPod(Pod{Key: "default/large", Shape: &Shape{CPU: 2000}, Node: "c"})
				v.PutPod(Pod{Key: "default/db", Shape: &Shape{Rules: NewRules(tt.running)}, Labels: app("db"), Node: tt.on})
				pods := replicas("", count, Shape{CPU: 1, Rules: NewRules(tt.rules)})
				for i := range pods {
					pods[i].Labels = app("web")
				}
				got := Choose(v, pods)[0]
				if got.Node != tt.want || got.Best[1].Penalty != tt.penalty || got.Decided() != tt.why {
					t.Errorf("chose %s because %s: %+v\nwant %s because %s, with a runner-up penalty of %d", got.Node, got.Decided(), got.Best, tt.want, tt.why, tt.penalty)
				}
				v.RemovePod("default/db")
				if got := Choose(v, pods)[0]; got.Node != "a" || got.Best[0].Penalty != 0 {
					t.Errorf("without the placed Pod: chose %s: %+v, want a", got.Node, got.Best)
				}
			})
		}
	}
}

// Pods in one pass affect each other as if they were scheduled one by one.
func TestPreferencesWithinOnePass(t *testing.T) {
	v := view(newNode("a", labeled("disk", "ssd")), newNode("b"))
	pods := replicas("", 2, Shape{CPU: 1, Rules: NewRules(Rules{
		Weighted:  []WeightedAffinityTerm{{-30, withApp(host, "web")}},
		Preferred: []PreferredTerm{{50, Term{Labels: []Match{labelIn("disk", "ssd")}}}},
	})})
	pods[0].Labels = app("web")
	pods[1].Labels = app("web")
	together := Choose(v, pods)[1]
	pods[0].Node = "a"
	v.PutPod(pods[0])
	for how, got := range map[string]Choice{"together": together, "one by one": Choose(v, pods[1:])[0]} {
		if got.Node != "b" || got.Best[1].Penalty != 60 {
			t.Errorf("%s: the second Pod went to %s: %+v, want b, with a penalty of 60 for a", how, got.Node, got.Best)
		}
	}
}

// Each Pod is in a class of its own. A class may reuse the previous class's filter results only if
// those results are valid for both classes.
func TestFilterReuseBetweenClasses(t *testing.T) {
	v := view(
		newNode("a", labeled("disk", "ssd", zone, "z1"), func(n *Node) { n.Images = []string{"web"} }),
		newNode("b", labeled(zone, "z1"), tainted("team", "data", NoSchedule)),
		newNode("c", labeled(zone, "z2")),
		newNode("d", labeled("disk", "ssd", zone, "z3"), tainted("team", "data", NoSchedule), func(n *Node) { n.Users = true }),
		newNode("e"),
	)
	for _, node := range []string{"a", "b", "c"} {
		v.PutPod(Pod{Key: "default/db-" + node, Shape: &Shape{}, Labels: app("db"), Node: node})
	}
	ssd := Term{Labels: []Match{labelIn("disk", "ssd")}}
	spread := func(by Spread, topologies ...string) Shape {
		var r Rules
		for _, topology := range topologies {
			by.AffinityTerm = withApp(topology, "db")
			by.MaxSkew = 1
			r.Spreads = append(r.Spreads, by)
		}
		return Shape{Rules: NewRules(r)}
	}
	selecting := func(s Shape) Shape { s.Selector = map[string]string{zone: "z1"}; return s }
	shapes := []Shape{
		{},
		{Pin: "c"},
		{Users: true},
		{Class: "unknown"},
		{Claims: []string{"default/missing"}},
		{Images: []string{"web"}},
		selecting(Shape{}),
		{Rules: NewRules(Rules{Affinity: []Term{ssd}})},
		{Rules: NewRules(Rules{Preferred: []PreferredTerm{{10, ssd}}})},
		{Rules: NewRules(Rules{Tolerations: []Toleration{{Key: "team", Op: Exists}}})},
		spread(Spread{}, zone), spread(Spread{Tolerated: true}, zone), spread(Spread{}, host), spread(Spread{}, host, zone),
		selecting(spread(Spread{}, zone)), selecting(spread(Spread{AllNodes: true}, zone)),
	}
	for i, before := range shapes {
		before.CPU = 1 << 40 // sorts first and fits nowhere
		for j, s := range shapes {
			pod := Pod{Key: "default/pod", Shape: &s, Labels: app("web")}
			got := Choose(v, []Pod{pod, {Key: "default/before", Shape: &before, Labels: app("web")}})[0]
			if diff := cmp.Diff(Choose(v, []Pod{pod})[0], got); diff != "" {
				t.Errorf("shape %d (-alone +after shape %d):\n%s", j, i, diff)
			}
		}
	}
}

// Two classes with the same candidates are spread by labels that partition the nodes differently.
func TestEachClassIsSpreadByItsOwnTopology(t *testing.T) {
	var nodes []Node
	for i := range 64 {
		nodes = append(nodes, newNode(fmt.Sprint(i), labeled(zone, fmt.Sprint(i/32), "rack", fmt.Sprint(i%8))))
	}
	v := view(nodes...)
	var pods []Pod
	for _, topology := range []string{"rack", zone} {
		batch := replicas(topology, 8, Shape{Rules: NewRules(Rules{Apart: []AffinityTerm{withApp(topology, topology)}})})
		for i := range batch {
			batch[i].Labels = app(topology)
		}
		pods = append(pods, batch...)
	}
	pods[8].Shape.CPU = 1 // schedule the zone class first
	choices := Choose(v, pods)
	if byRack, byZone := perNode(choices[:8]), perNode(choices[8:]); byRack[""] != 0 || byZone[""] != 6 {
		t.Errorf("got %v and %v, want one Pod in each of eight racks and one in each of two zones", byRack, byZone)
	}
}

// Classes of the same size share the cached capacity of each node.
func TestCapacityCacheBetweenClasses(t *testing.T) {
	port := []Port{{Protocol: "TCP", Number: 80}}
	claim := []string{"default/data"}
	for name, tt := range map[string]struct {
		first, second Shape
		prepare       func(v *View)
		refused       int // Pods of the second class
	}{
		"capacity used by the first class": {first: Shape{CPU: 1500}, second: Shape{CPU: 1500}, refused: 1},
		"less cpu":                         {first: Shape{CPU: 9000}},
		"less memory":                      {first: Shape{Memory: 9 * gi}},
		"more disk":                        {second: Shape{Disk: gi}, refused: 3},
		"port reserved by the node": {second: Shape{Ports: port}, refused: 3, prepare: func(v *View) {
			for _, name := range []string{"a", "b", "c", "d"} {
				v.PutNode(newNode(name, func(n *Node) { n.Ports = port }))
			}
		}},
		"claim used by the first class": {first: Shape{Claims: claim}, second: Shape{Claims: claim}, refused: 3, prepare: func(v *View) {
			v.PutNode(newNode("c"))
			v.PutClaim(claim[0], Claim{Exclusive: true})
		}},
		"reservation for a nominee in between": {first: Shape{CPU: 1500, Priority: new(int32(9))}, second: Shape{CPU: 1500}, refused: 1, prepare: func(v *View) {
			v.PutNode(newNode("c"))
			v.SetLoad("a", 1) // keep the first class off a
			v.Nominate(Pod{Key: "default/nominee", Shape: &Shape{CPU: 4000, Priority: new(int32(5))}, Node: "a"})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			v := view(newNode("a"), newNode("b"))
			if tt.prepare != nil {
				tt.prepare(v)
			}
			choices := Choose(v, append(replicas("first", 2, tt.first), replicas("second", 3, tt.second)...))
			if got := perNode(choices[2:]); got[""] != tt.refused {
				t.Errorf("the second class went to %v, want %d refused", got, tt.refused)
			}
		})
	}
}

// The three classes need two heaps, one heap and two heaps, in this order.
func TestHeapReuseBetweenClasses(t *testing.T) {
	ssd := labeled("disk", "ssd")
	v := view(newNode("a", inZone("z1"), ssd), newNode("b", inZone("z2"), ssd), newNode("c", inZone("z2")), newNode("d", inZone("z2")))
	apart := NewRules(Rules{Apart: []AffinityTerm{withApp(host, "other")}})
	pods := append(replicas("first", 2, Shape{CPU: 300, Rules: apart}), replicas("second", 2, Shape{CPU: 200, Rules: apart, Pin: "a"})...)
	for i := range pods {
		pods[i].Labels = app(pods[i].Owner)
	}
	pods = append(pods, replicas("third", 6, Shape{CPU: 100, Selector: map[string]string{"disk": "ssd"}})...)
	if diff := cmp.Diff(map[string]int{"a": 3, "b": 3}, perNode(Choose(v, pods)[4:])); diff != "" {
		t.Errorf("Pods that select the nodes a and b (-want +got):\n%s", diff)
	}
}

func TestEmptySelectorDoesNotHideRules(t *testing.T) {
	v := view(newNode("a"))
	apart := func(n AffinityTerm) *Shape { return &Shape{Rules: NewRules(Rules{Apart: []AffinityTerm{n}})} }
	v.PutPod(Pod{Key: "default/odd", Shape: apart(AffinityTerm{Topology: host, Peers: Peers{MatchNone: true}}), Labels: app("odd"), Node: "a"})
	v.PutPod(Pod{Key: "default/db", Shape: apart(withApp(host, "web")), Labels: app("db"), Node: "a"})
	v.RemovePod("default/odd")
	if v.Refuse(Pod{Key: "default/web", Shape: &Shape{}, Labels: app("web")}) == nil {
		t.Error("a Pod was placed despite a placed Pod's anti-affinity")
	}
}

func TestSpreadIgnoresDownNodes(t *testing.T) {
	v := view(newNode("a"), newNode("b"), newNode("c", down))
	rules := NewRules(Rules{Spreads: []Spread{{AffinityTerm: withApp(host, "web"), MaxSkew: 1, MinDomains: 1}}})
	for _, node := range []string{"a", "b"} {
		v.PutPod(Pod{Key: "default/" + node, Shape: &Shape{Rules: rules}, Labels: app("web"), Node: node})
	}
	if refused := v.Refuse(Pod{Key: "default/again", Shape: &Shape{Rules: rules}, Labels: app("web")}); refused != nil {
		t.Errorf("the replacement for a Pod of a down node was refused: %s", refused)
	}
}

func TestAffinityTargetTriggersRetry(t *testing.T) {
	v := view(newNode("a"))
	near := Pod{Key: "default/web", Shape: &Shape{Rules: NewRules(Rules{Near: []AffinityTerm{withApp(host, "db")}})}, Labels: app("web")}
	if v.Refuse(near) == nil {
		t.Fatal("the Pod was placed although no Pod matches its affinity")
	}
	before := v.Generation()
	v.PutPod(Pod{Key: "default/db", Shape: &Shape{}, Labels: app("db"), Node: "a"})
	if v.Generation() == before || v.Refuse(near) != nil {
		t.Errorf("generation changed %v, refusal %v; want true, nil", v.Generation() != before, v.Refuse(near))
	}
}

func TestTolerations(t *testing.T) {
	n := newNode("a", tainted("team", "data", NoExecute), tainted("gpu", "4", NoSchedule))
	gpu := Toleration{Key: "gpu", Op: Exists, Seconds: -1}
	for name, tt := range map[string]struct {
		tolerations []Toleration
		admitted    bool
		seconds     int64
	}{
		"none":              {nil, false, 0},
		"one of two":        {[]Toleration{gpu}, false, 0},
		"both":              {[]Toleration{gpu, {Key: "team", Value: "data", Seconds: -1}}, true, -1},
		"another value":     {[]Toleration{gpu, {Key: "team", Value: "web", Seconds: -1}}, false, 0},
		"another effect":    {[]Toleration{gpu, {Key: "team", Value: "data", Effect: NoSchedule, Seconds: -1}}, false, 0},
		"for a time":        {[]Toleration{gpu, {Key: "team", Op: Exists, Effect: NoExecute, Seconds: 60}}, true, 60},
		"wildcard":          {[]Toleration{{Op: Exists, Seconds: -1}}, true, -1},
		"Gt matches":        {[]Toleration{{Key: "gpu", Op: Greater, Value: "2", Seconds: -1}, {Key: "team", Op: Exists, Seconds: -1}}, true, -1},
		"Gt does not match": {[]Toleration{{Key: "gpu", Op: Greater, Value: "4", Seconds: -1}, {Key: "team", Op: Exists, Seconds: -1}}, false, -1},
	} {
		t.Run(name, func(t *testing.T) {
			s := &Shape{Rules: NewRules(Rules{Tolerations: tt.tolerations})}
			if taint := s.untoleratedTaint(&n); (taint == nil) != tt.admitted {
				t.Errorf("untolerated taint: %v, want admitted = %v", taint, tt.admitted)
			}
			if got := s.TolerationSeconds(n.Taints[0]); got != tt.seconds {
				t.Errorf("toleration seconds = %d, want %d", got, tt.seconds)
			}
		})
	}
}

// BenchmarkChooseWithRules reports Pods placed per second for each kind of rule.
func BenchmarkChooseWithRules(b *testing.B) {
	const waiting, owners = 10_000, 100
	for name, rules := range map[string]func(app string) Rules{
		"taints": func(string) Rules { return Rules{Tolerations: []Toleration{{Key: "team", Op: Exists, Seconds: -1}}} },
		"node affinity": func(string) Rules {
			return Rules{
				Affinity:  []Term{{Labels: []Match{labelIn("disk", "ssd", "hdd")}}},
				Preferred: []PreferredTerm{{50, Term{Labels: []Match{labelIn("disk", "ssd")}}}},
			}
		},
		"apart by node": func(app string) Rules { return Rules{Apart: []AffinityTerm{withApp(host, app)}} },
		"spread by zone and node": func(app string) Rules {
			return Rules{Spreads: []Spread{{AffinityTerm: withApp(zone, app), MaxSkew: 1, MinDomains: 1}, {AffinityTerm: withApp(host, app), MaxSkew: 1, MinDomains: 1}}}
		},
		"all": func(app string) Rules {
			return Rules{
				Tolerations: []Toleration{{Key: "team", Op: Exists, Seconds: -1}}, Affinity: []Term{{Labels: []Match{labelIn("disk", "ssd", "hdd")}}},
				Weighted: []WeightedAffinityTerm{{-100, withApp(host, app)}},
				Spreads:  []Spread{{AffinityTerm: withApp(zone, app), MaxSkew: 1, MinDomains: 1}},
			}
		},
	} {
		b.Run("nodes=5000/present=100000/"+name, func(b *testing.B) {
			v := cluster(5000, 100_000)
			for i := range 5000 {
				n := v.nodes[v.byName[fmt.Sprintf("node-%04d", i)]].Node
				n.Labels = map[string]string{host: n.Name, zone: n.Zone, "disk": []string{"ssd", "hdd"}[i%2]}
				if i%10 == 0 {
					n.Taints = []Taint{{"team", "data", NoSchedule}}
				}
				v.PutNode(n)
			}
			pods := make([]Pod, 0, waiting)
			for i := range owners {
				name := fmt.Sprintf("new-%d", i)
				shape := &Shape{CPU: 50 + int64(i%20), Memory: gi / 8, Rules: NewRules(rules(name))}
				labels := app(name)
				for j := range waiting / owners {
					pods = append(pods, Pod{Key: fmt.Sprintf("default/%s-%d", name, j), Owner: name, Shape: shape, Labels: labels})
				}
			}
			for b.Loop() {
				for i, c := range Choose(v, pods) {
					if c.Node == "" {
						b.Fatalf("%s refused: %s", pods[i].Key, c.Refused)
					}
				}
			}
			b.ReportMetric(float64(waiting)*float64(b.N)/b.Elapsed().Seconds(), "Pods/s")
		})
	}
}

// A new leader's cache creates a new view but may reuse the Labels values.
func TestLabelsSharedBetweenViews(t *testing.T) {
	db := Pod{Key: "default/db-0", Shape: &Shape{}, Labels: app("db"), Node: "n1"}
	for _, avoided := range []string{"other", "db"} {
		v := view(newNode("n1"))
		v.PutPod(db)
		rules := NewRules(Rules{Apart: []AffinityTerm{withApp(host, avoided)}})
		got := v.Refuse(Pod{Key: "default/web-0", Shape: &Shape{Rules: rules}, Labels: app("web")})
		if (got != nil) != (avoided == "db") {
			t.Errorf("Pod with anti-affinity to app=%s on a node with app=db: refusal = %v, want a refusal only for app=db", avoided, got)
		}
	}
}
