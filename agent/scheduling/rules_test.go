package scheduling

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func labelled(pairs ...string) func(*Node) {
	return func(n *Node) {
		for i := 0; i < len(pairs); i += 2 {
			n.Labels[pairs[i]] = pairs[i+1]
		}
	}
}

func tainted(key, value string, effect Effect) func(*Node) {
	return func(n *Node) { n.Taints = append(n.Taints, Taint{key, value, effect}) }
}

func is(key string, values ...string) Match { return Match{Key: key, Values: values} }

// app are the labels of a Pod of an application.
func app(name string) *Labels {
	return &Labels{Namespace: "default", Set: map[string]string{"app": name}}
}

// withApp is the part of the cluster around Pods of an application.
func withApp(topology, name string) Neighbourhood {
	return Neighbourhood{Topology: topology, Peers: Peers{Labels: []Match{is("app", name)}}}
}

const (
	host = "kubernetes.io/hostname"
	zone = "topology.kubernetes.io/zone"
)

func TestRulesSayWhyTheyKeepAPodWaiting(t *testing.T) {
	db := Pod{Key: "default/db-0", Shape: &Shape{}, Labels: app("db"), Node: "n1"}
	alone := db
	alone.Shape = &Shape{Rules: NewRules(Rules{Apart: []Neighbourhood{withApp(host, "web")}})}
	tests := map[string]struct {
		nodes   []Node
		running []Pod
		rules   Rules
		want    string
	}{
		"a taint": {
			nodes: []Node{machine("n1", cordoned), machine("n2", tainted("team", "data", NoSchedule))},
			want:  "0/2 nodes fit: 1 cordoned, 1 with a taint (n2 keeps out what does not tolerate the taint team=data:NoSchedule); uncordon n1 to make it fit",
		},
		"a taint on every node": {
			nodes: []Node{machine("n1", tainted("team", "data", NoSchedule)), machine("n2", tainted("team", "data", NoExecute)), machine("n3", tainted("gpu", "", NoSchedule))},
			want:  "0/3 nodes fit: 3 with a taint (n3 keeps out what does not tolerate the taint gpu:NoSchedule, n2 keeps out what does not tolerate the taint team=data:NoExecute, n1 keeps out what does not tolerate the taint team=data:NoSchedule); add a toleration of the taint team=data:NoSchedule to make it fit on n1, or remove that taint",
		},
		"a toleration of another effect": {
			nodes: []Node{machine("n1", tainted("team", "data", NoExecute)), machine("n2", tainted("team", "data", NoExecute))},
			rules: Rules{Tolerations: []Toleration{{Key: "team", Op: In, Value: "data", Effect: NoSchedule}}},
			want:  "0/2 nodes fit: 2 with a taint (n1 and n2 keep out what does not tolerate the taint team=data:NoExecute); add a toleration of the taint team=data:NoExecute to make it fit on n1, or remove that taint",
		},
		"an affinity that nobody can satisfy": {
			nodes: []Node{machine("n1", labelled("disk", "hdd")), machine("n2")},
			rules: Rules{Affinity: []Term{{Labels: []Match{is("disk", "ssd", "nvme"), {Key: "old", Op: Missing}}}}},
			want:  "0/2 nodes fit: 2 outside its node affinity (needs disk in (ssd, nvme) and no label old)",
		},
		"nobody to be near": {
			nodes: []Node{machine("n1"), machine("n2")},
			rules: Rules{Near: []Neighbourhood{withApp(host, "db")}},
			want:  "0/2 nodes fit: 2 away from the Pods that it must be near (it must be on the same node as Pods with app=db); to make it fit on n1, make its podAffinity preferred",
		},
		"somebody to keep away from": {
			nodes: []Node{machine("n1", labelled(zone, "a")), machine("n2", labelled(zone, "a"))}, running: []Pod{db},
			rules: Rules{Apart: []Neighbourhood{withApp(zone, "db")}},
			want:  "0/2 nodes fit: 2 beside Pods that it must keep away from (it must not be in the same zone as Pods with app=db); add a node away from those Pods; or, to make it fit on n1, make its podAntiAffinity preferred",
		},
		"somebody who keeps away": {
			nodes: []Node{machine("n1")}, running: []Pod{alone},
			want: "0/1 nodes fit: 1 beside Pods that keep away from it (they must not be on the same node as it); add a node away from those Pods; or, to make it fit on n1, replace those Pods by ones whose podAntiAffinity is preferred",
		},
		"a spread over a label that no node has": {
			nodes: []Node{machine("n1"), machine("n2")},
			rules: Rules{Spreads: []Spread{{Neighbourhood: withApp("rack", "web"), MaxSkew: 1, MinDomains: 1}}},
			want:  "0/2 nodes fit: 2 without a label that its Pods are spread by (no node has a label rack); give the nodes that label; or, to make it fit on n1, give its spread whenUnsatisfiable: ScheduleAnyway",
		},
		"a spread that would be uneven": {
			nodes:   []Node{machine("n1"), machine("n2", func(n *Node) { n.Pods = 0 })},
			running: []Pod{{Key: "default/web-0", Shape: &Shape{}, Labels: app("web"), Node: "n1"}},
			rules:   Rules{Spreads: []Spread{{Neighbourhood: withApp(host, "web"), MaxSkew: 1, MinDomains: 1}}},
			want:    "0/2 nodes fit: 1 with too many of its Pods for their spread (nodes may differ by 1 in Pods with app=web), 1 full of Pods; to make it fit on n1, give its spread whenUnsatisfiable: ScheduleAnyway",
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
				t.Fatal("a node takes it")
			}
			if got.String() != tt.want {
				t.Errorf("refused with\n got %q\nwant %q", got, tt.want)
			}
		})
	}
}

func TestPreferencesDecideAmongNodesThatWouldDo(t *testing.T) {
	tests := map[string]struct {
		nodes   []Node
		running []Pod
		rules   Rules
		count   int
		want    map[string]int
	}{
		"the heavier of two terms": {
			nodes: []Node{machine("a", labelled("disk", "hdd")), machine("b", labelled("disk", "ssd"))},
			rules: Rules{Preferred: []PreferredTerm{{10, Term{Labels: []Match{is("disk", "hdd")}}}, {20, Term{Labels: []Match{is("disk", "ssd")}}}}},
			want:  map[string]int{"b": 2},
		},
		"others before a node with a taint that asks for it": {
			nodes: []Node{machine("a", tainted("slow", "", PreferNoSchedule)), machine("b")},
			want:  map[string]int{"b": 2},
		},
		"the node of a Pod that it likes": {
			nodes: []Node{machine("a"), machine("b")}, running: []Pod{{Key: "default/db", Shape: &Shape{CPU: 2000}, Labels: app("db"), Node: "b"}},
			rules: Rules{Liked: []PreferredNeighbourhood{{50, withApp(host, "db")}}},
			want:  map[string]int{"b": 2},
		},
		"a node for each of those that dislike each other": {
			nodes: []Node{machine("a", labelled("disk", "ssd")), machine("b"), machine("c")},
			rules: Rules{Liked: []PreferredNeighbourhood{{-100, withApp(host, "web")}}, Preferred: []PreferredTerm{{10, Term{Labels: []Match{is("disk", "ssd")}}}}},
			count: 4, want: map[string]int{"a": 2, "b": 1, "c": 1},
		},
		"even shares by a spread that may be broken": {
			nodes: []Node{machine("a", labelled(zone, "x")), machine("b", labelled(zone, "x")), machine("c", labelled(zone, "y"))},
			rules: Rules{Spreads: []Spread{{Neighbourhood: withApp(zone, "web"), MaxSkew: 1, MinDomains: 1, Soft: true}}},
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

func TestPodsThatRunHaveASayInWhereOthersGo(t *testing.T) {
	const theirs, own = "it suits best what the Pods that run already prefer", "it suits best what the Pod prefers"
	likes := func(weight int32, topology, name string) Rules {
		return Rules{Liked: []PreferredNeighbourhood{{weight, withApp(topology, name)}}}
	}
	onSSD := func(weight int32) Rules {
		return Rules{Preferred: []PreferredTerm{{weight, Term{Labels: []Match{is("disk", "ssd")}}}}}
	}
	// Node a is the emptiest and has the SSD; b and c share a zone, in which b is the emptier.
	for name, tt := range map[string]struct {
		running, rules Rules
		on, want       string
		against        int // the second best node
		why            string
	}{
		"preferred affinity":        {running: likes(30, host, "web"), on: "c", want: "c", against: 30, why: theirs},
		"preferred anti-affinity":   {running: likes(-30, zone, "web"), on: "a", want: "b", why: "it had the most room"},
		"required affinity":         {running: Rules{Near: []Neighbourhood{withApp(host, "web")}}, on: "c", want: "c", against: 1, why: theirs},
		"each term of it by itself": {running: Rules{Near: []Neighbourhood{withApp(zone, "cache"), withApp(host, "web")}}, on: "c", want: "c", against: 1, why: theirs},
		"about other Pods":          {running: likes(30, host, "cache"), on: "c", want: "a", why: "it had the most room"},
		"more than the Pod's own":   {running: likes(30, host, "web"), rules: onSSD(20), on: "c", want: "c", against: 30, why: theirs},
		"less than the Pod's own":   {running: likes(30, host, "web"), rules: onSSD(40), on: "c", want: "a", against: 40, why: own},
	} {
		for _, count := range []int{1, 2} {
			t.Run(fmt.Sprint(name, ", ", count), func(t *testing.T) {
				v := view(machine("a", labelled(zone, "x", "disk", "ssd")), machine("b", labelled(zone, "y")), machine("c", labelled(zone, "y")))
				v.PutPod(Pod{Key: "default/small", Shape: &Shape{CPU: 1000}, Node: "b"})
				v.PutPod(Pod{Key: "default/large", Shape: &Shape{CPU: 2000}, Node: "c"})
				v.PutPod(Pod{Key: "default/db", Shape: &Shape{Rules: NewRules(tt.running)}, Labels: app("db"), Node: tt.on})
				pods := replicas("", count, Shape{CPU: 1, Rules: NewRules(tt.rules)})
				for i := range pods {
					pods[i].Labels = app("web")
				}
				got := Choose(v, pods)[0]
				if got.Node != tt.want || got.Best[1].Against != tt.against || got.Decided() != tt.why {
					t.Errorf("it goes to %s, as %s: %+v\nwant %s, as %s, and %d against the next", got.Node, got.Decided(), got.Best, tt.want, tt.why, tt.against)
				}
				v.RemovePod("default/db")
				if got := Choose(v, pods)[0]; got.Node != "a" || got.Best[0].Against != 0 {
					t.Errorf("without that Pod it goes to %s: %+v, want a", got.Node, got.Best)
				}
			})
		}
	}
}

// Pods that are placed together have the same say about each other as if they came one by one.
func TestPodsOfOnePassHaveASayAboutEachOther(t *testing.T) {
	v := view(machine("a", labelled("disk", "ssd")), machine("b"))
	pods := replicas("", 2, Shape{CPU: 1, Rules: NewRules(Rules{
		Liked:     []PreferredNeighbourhood{{-30, withApp(host, "web")}},
		Preferred: []PreferredTerm{{50, Term{Labels: []Match{is("disk", "ssd")}}}},
	})})
	pods[0].Labels, pods[1].Labels = app("web"), app("web")
	together := Choose(v, pods)[1]
	pods[0].Node = "a"
	v.PutPod(pods[0])
	for how, got := range map[string]Choice{"together": together, "one by one": Choose(v, pods[1:])[0]} {
		if got.Node != "b" || got.Best[1].Against != 60 {
			t.Errorf("%s, the second goes to %s: %+v, want b, and 60 against a", how, got.Node, got.Best)
		}
	}
}

// Each Pod is a class of its own, which takes over what the one before it found out about the nodes
// only as far as that holds for both.
func TestPodsOfOnePassAreEachFilteredByTheirOwnConstraints(t *testing.T) {
	v := view(
		machine("a", labelled("disk", "ssd", zone, "z1"), func(n *Node) { n.Images = []string{"web"} }),
		machine("b", labelled(zone, "z1"), tainted("team", "data", NoSchedule)),
		machine("c", labelled(zone, "z2")),
		machine("d", labelled("disk", "ssd", zone, "z3"), tainted("team", "data", NoSchedule), func(n *Node) { n.Users = true }),
		machine("e"),
	)
	for _, node := range []string{"a", "b", "c"} {
		v.PutPod(Pod{Key: "default/db-" + node, Shape: &Shape{}, Labels: app("db"), Node: node})
	}
	ssd := Term{Labels: []Match{is("disk", "ssd")}}
	spread := func(by Spread, topologies ...string) Shape {
		var r Rules
		for _, topology := range topologies {
			by.Neighbourhood, by.MaxSkew = withApp(topology, "db"), 1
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
		before.CPU = 1 << 40 // so that it comes first, and takes no room
		for j, s := range shapes {
			pod := Pod{Key: "default/pod", Shape: &s, Labels: app("web")}
			got := Choose(v, []Pod{pod, {Key: "default/before", Shape: &before, Labels: app("web")}})[0]
			if diff := cmp.Diff(Choose(v, []Pod{pod})[0], got); diff != "" {
				t.Errorf("shape %d (-alone +after shape %d):\n%s", j, i, diff)
			}
		}
	}
}

// Two classes with the same candidates are spread by labels that divide these differently.
func TestEachClassIsSpreadByItsOwnTopology(t *testing.T) {
	var nodes []Node
	for i := range 64 {
		nodes = append(nodes, machine(fmt.Sprint(i), labelled(zone, fmt.Sprint(i/32), "rack", fmt.Sprint(i%8))))
	}
	v := view(nodes...)
	var pods []Pod
	for _, topology := range []string{"rack", zone} {
		some := replicas(topology, 8, Shape{Rules: NewRules(Rules{Apart: []Neighbourhood{withApp(topology, topology)}})})
		for i := range some {
			some[i].Labels = app(topology)
		}
		pods = append(pods, some...)
	}
	pods[8].Shape.CPU = 1 // those by zone come first
	choices := Choose(v, pods)
	if byRack, byZone := perNode(choices[:8]), perNode(choices[8:]); byRack[""] != 0 || byZone[""] != 6 {
		t.Errorf("one for each of eight racks: %v; one for each of two zones: %v", byRack, byZone)
	}
}

// Classes of one size share what was found out about the room on each node.
func TestAClassSeesTheRoomThatIsLeftToIt(t *testing.T) {
	port, claim := []Port{{"TCP", 80}}, []string{"default/data"}
	for name, tt := range map[string]struct {
		first, second Shape
		prepare       func(v *View)
		refused       int // of the second class
	}{
		"the first has taken it": {first: Shape{CPU: 1500}, second: Shape{CPU: 1500}, refused: 1},
		"less cpu":               {first: Shape{CPU: 9000}},
		"less memory":            {first: Shape{Memory: 9 * gi}},
		"more disk":              {second: Shape{Disk: gi}, refused: 3},
		"a port that is the node's": {second: Shape{Ports: port}, refused: 3, prepare: func(v *View) {
			for _, name := range []string{"a", "b", "c", "d"} {
				v.PutNode(machine(name, func(n *Node) { n.Ports = port }))
			}
		}},
		"a claim that the first has taken": {first: Shape{Claims: claim}, second: Shape{Claims: claim}, refused: 3, prepare: func(v *View) {
			v.PutNode(machine("c"))
			v.PutClaim(claim[0], Claim{Alone: true})
		}},
		"room is kept for a nominee in between": {first: Shape{CPU: 1500, Priority: new(int32(9))}, second: Shape{CPU: 1500}, refused: 1, prepare: func(v *View) {
			v.PutNode(machine("c"))
			v.SetLoad("a", 1) // so that the first class leaves it alone
			v.Nominate(Pod{Key: "default/nominee", Shape: &Shape{CPU: 4000, Priority: new(int32(5))}, Node: "a"})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			v := view(machine("a"), machine("b"))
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
func TestAPodIsNotGivenTheCandidatesOfAnEarlierClass(t *testing.T) {
	ssd := labelled("disk", "ssd")
	v := view(machine("a", in("z1"), ssd), machine("b", in("z2"), ssd), machine("c", in("z2")), machine("d", in("z2")))
	apart := NewRules(Rules{Apart: []Neighbourhood{withApp(host, "other")}})
	pods := append(replicas("first", 2, Shape{CPU: 300, Rules: apart}), replicas("second", 2, Shape{CPU: 200, Rules: apart, Pin: "a"})...)
	for i := range pods {
		pods[i].Labels = app(pods[i].Owner)
	}
	pods = append(pods, replicas("third", 6, Shape{CPU: 100, Selector: map[string]string{"disk": "ssd"}})...)
	if diff := cmp.Diff(map[string]int{"a": 3, "b": 3}, perNode(Choose(v, pods)[4:])); diff != "" {
		t.Errorf("Pods that select the nodes a and b (-want +got):\n%s", diff)
	}
}

func TestARuleAboutNoPodHidesNoOtherRule(t *testing.T) {
	v := view(machine("a"))
	apart := func(n Neighbourhood) *Shape { return &Shape{Rules: NewRules(Rules{Apart: []Neighbourhood{n}})} }
	v.PutPod(Pod{Key: "default/odd", Shape: apart(Neighbourhood{Topology: host, Peers: Peers{Nobody: true}}), Labels: app("odd"), Node: "a"})
	v.PutPod(Pod{Key: "default/db", Shape: apart(withApp(host, "web")), Labels: app("db"), Node: "a"})
	v.RemovePod("default/odd")
	if v.Refuse(Pod{Key: "default/web", Shape: &Shape{}, Labels: app("web")}) == nil {
		t.Error("a Pod is placed beside one that keeps it away")
	}
}

func TestANodeThatIsDownHoldsNoSpreadUp(t *testing.T) {
	v := view(machine("a"), machine("b"), machine("c", down))
	rules := NewRules(Rules{Spreads: []Spread{{Neighbourhood: withApp(host, "web"), MaxSkew: 1, MinDomains: 1}}})
	for _, node := range []string{"a", "b"} {
		v.PutPod(Pod{Key: "default/" + node, Shape: &Shape{Rules: rules}, Labels: app("web"), Node: node})
	}
	if refused := v.Refuse(Pod{Key: "default/again", Shape: &Shape{Rules: rules}, Labels: app("web")}); refused != nil {
		t.Errorf("the Pod of a lost node waits: %s", refused)
	}
}

func TestAPodThatWaitsForAnotherIsTriedAgainOnceThatIsThere(t *testing.T) {
	v := view(machine("a"))
	near := Pod{Key: "default/web", Shape: &Shape{Rules: NewRules(Rules{Near: []Neighbourhood{withApp(host, "db")}})}, Labels: app("web")}
	if v.Refuse(near) == nil {
		t.Fatal("it was placed beside nobody")
	}
	before := v.Gained()
	v.PutPod(Pod{Key: "default/db", Shape: &Shape{}, Labels: app("db"), Node: "a"})
	if v.Gained() == before || v.Refuse(near) != nil {
		t.Errorf("gained %v, refused %v", v.Gained() != before, v.Refuse(near))
	}
}

func TestTolerations(t *testing.T) {
	n := machine("a", tainted("team", "data", NoExecute), tainted("gpu", "4", NoSchedule))
	gpu := Toleration{Key: "gpu", Op: Exists, Seconds: -1}
	for name, tt := range map[string]struct {
		with  []Toleration
		in    bool
		stays int64
	}{
		"none":                   {nil, false, 0},
		"one of two":             {[]Toleration{gpu}, false, 0},
		"both":                   {[]Toleration{gpu, {Key: "team", Value: "data", Seconds: -1}}, true, -1},
		"another value":          {[]Toleration{gpu, {Key: "team", Value: "web", Seconds: -1}}, false, 0},
		"another effect":         {[]Toleration{gpu, {Key: "team", Value: "data", Effect: NoSchedule, Seconds: -1}}, false, 0},
		"for a time":             {[]Toleration{gpu, {Key: "team", Op: Exists, Effect: NoExecute, Seconds: 60}}, true, 60},
		"all there are":          {[]Toleration{{Op: Exists, Seconds: -1}}, true, -1},
		"more than a number":     {[]Toleration{{Key: "gpu", Op: Greater, Value: "2", Seconds: -1}, {Key: "team", Op: Exists, Seconds: -1}}, true, -1},
		"more than a number has": {[]Toleration{{Key: "gpu", Op: Greater, Value: "4", Seconds: -1}, {Key: "team", Op: Exists, Seconds: -1}}, false, -1},
	} {
		t.Run(name, func(t *testing.T) {
			s := &Shape{Rules: NewRules(Rules{Tolerations: tt.with})}
			if taint := s.repelled(&n); (taint == nil) != tt.in {
				t.Errorf("untolerated taint: %v, want admitted = %v", taint, tt.in)
			}
			if got := s.Endures(n.Taints[0]); got != tt.stays {
				t.Errorf("stays for %d s, want %d", got, tt.stays)
			}
		})
	}
}

// BenchmarkChooseWithRules reports Pods placed a second that have rules of each kind.
func BenchmarkChooseWithRules(b *testing.B) {
	const waiting, owners = 10_000, 100
	for name, rules := range map[string]func(app string) Rules{
		"taints": func(string) Rules { return Rules{Tolerations: []Toleration{{Key: "team", Op: Exists, Seconds: -1}}} },
		"node affinity": func(string) Rules {
			return Rules{
				Affinity:  []Term{{Labels: []Match{is("disk", "ssd", "hdd")}}},
				Preferred: []PreferredTerm{{50, Term{Labels: []Match{is("disk", "ssd")}}}},
			}
		},
		"apart by node": func(app string) Rules { return Rules{Apart: []Neighbourhood{withApp(host, app)}} },
		"spread by zone and node": func(app string) Rules {
			return Rules{Spreads: []Spread{{Neighbourhood: withApp(zone, app), MaxSkew: 1, MinDomains: 1}, {Neighbourhood: withApp(host, app), MaxSkew: 1, MinDomains: 1}}}
		},
		"all": func(app string) Rules {
			return Rules{
				Tolerations: []Toleration{{Key: "team", Op: Exists, Seconds: -1}}, Affinity: []Term{{Labels: []Match{is("disk", "ssd", "hdd")}}},
				Liked:   []PreferredNeighbourhood{{-100, withApp(host, app)}},
				Spreads: []Spread{{Neighbourhood: withApp(zone, app), MaxSkew: 1, MinDomains: 1}},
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
				shape, labels := &Shape{CPU: 50 + int64(i%20), Memory: gi / 8, Rules: NewRules(rules(name))}, app(name)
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

// The cache of a new leader begins another view, and may keep the labels.
func TestLabelsServeSeveralViews(t *testing.T) {
	db := Pod{Key: "default/db-0", Shape: &Shape{}, Labels: app("db"), Node: "n1"}
	for _, away := range []string{"other", "db"} {
		v := view(machine("n1"))
		v.PutPod(db)
		rules := NewRules(Rules{Apart: []Neighbourhood{withApp(host, away)}})
		got := v.Refuse(Pod{Key: "default/web-0", Shape: &Shape{Rules: rules}, Labels: app("web")})
		if (got != nil) != (away == "db") {
			t.Errorf("a Pod that keeps away from app=%s is refused with %v beside app=db", away, got)
		}
	}
}
