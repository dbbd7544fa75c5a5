package scheduling

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const gi = 1 << 30

// newNode returns a node with 4 cores, 8 GiB and room for 110 Pods.
func newNode(name string, change ...func(*Node)) Node {
	n := Node{Name: name, CPU: 4000, Memory: 8 * gi, Pods: 110, Ready: true, Labels: map[string]string{"kubernetes.io/hostname": name}}
	for _, c := range change {
		c(&n)
	}
	return n
}

func cordoned(n *Node) { n.Cordoned = true }
func down(n *Node)     { n.Ready = false }
func slow(n *Node)     { n.Slow = true }
func inZone(zone string) func(*Node) {
	return func(n *Node) { n.Zone = zone }
}

func view(nodes ...Node) *View {
	v := NewView()
	for _, n := range nodes {
		v.PutNode(n)
	}
	return v
}

// replicas returns n pending Pods of one owner.
func replicas(owner string, n int, s Shape) []Pod {
	pods := make([]Pod, n)
	for i := range pods {
		pods[i] = Pod{Key: fmt.Sprintf("default/%s-%d", owner, i), Owner: owner, Shape: &s}
	}
	return pods
}

func perNode(choices []Choice) map[string]int {
	got := map[string]int{}
	for _, c := range choices {
		got[c.Node]++
	}
	return got
}

func TestChoosePrefers(t *testing.T) {
	small := Shape{CPU: 100, Memory: gi / 8}
	tests := map[string]struct {
		nodes   []Node
		running []Pod
		pods    []Pod
		want    map[string]int
	}{
		"one Pod of an owner on each node": {
			nodes: []Node{newNode("a"), newNode("b"), newNode("c")},
			pods:  replicas("web", 3, small),
			want:  map[string]int{"a": 1, "b": 1, "c": 1},
		},
		"spreading by zone before node": {
			nodes:   []Node{newNode("a", inZone("z1")), newNode("b", inZone("z1")), newNode("c", inZone("z2"))},
			running: []Pod{{Key: "default/web-0", Owner: "web", Shape: &small, Node: "a"}},
			pods:    []Pod{{Key: "default/web-1", Owner: "web", Shape: &small}},
			want:    map[string]int{"c": 1},
		},
		"even spread across zones of different sizes": {
			nodes: []Node{newNode("a", inZone("z1")), newNode("b", inZone("z1")), newNode("c", inZone("z2"))},
			pods:  replicas("web", 6, small),
			want:  map[string]int{"a": 2, "b": 1, "c": 3},
		},
		"the node with more free capacity": {
			nodes:   []Node{newNode("a"), newNode("b")},
			running: []Pod{{Key: "default/big", Shape: &Shape{CPU: 3000}, Node: "a"}},
			pods:    []Pod{{Key: "default/x", Shape: &small}},
			want:    map[string]int{"b": 1},
		},
		"the less loaded node": {
			nodes: []Node{newNode("a", func(n *Node) { n.Load = 0.9 }), newNode("b", func(n *Node) { n.Load = 0.1 })},
			pods:  []Pod{{Key: "default/x", Shape: &small}},
			want:  map[string]int{"b": 1},
		},
		"the node that has the image": {
			nodes: []Node{newNode("a"), newNode("b"), newNode("c", func(n *Node) { n.Images = []string{"web:v1"} })},
			pods:  []Pod{{Key: "default/x", Shape: &Shape{CPU: 100, Images: []string{"web:v1"}}}},
			want:  map[string]int{"c": 1},
		},
		"the node with fewer Pods when there are no resource requests": {
			nodes:   []Node{newNode("a"), newNode("b")},
			running: []Pod{{Key: "default/idle", Shape: &Shape{}, Node: "a"}},
			pods:    []Pod{{Key: "default/x", Shape: &Shape{}}},
			want:    map[string]int{"b": 1},
		},
		"terminating siblings do not count": {
			nodes: []Node{newNode("a"), newNode("b", func(n *Node) { n.CPU = 1000 })},
			running: []Pod{
				{Key: "default/web-0", Owner: "web", Shape: &Shape{CPU: 100}, Node: "a", Terminating: true},
			},
			pods: []Pod{{Key: "default/web-1", Owner: "web", Shape: &Shape{CPU: 100}}},
			want: map[string]int{"a": 1},
		},
		"a healthy node over a slow one": {
			nodes:   []Node{newNode("a"), newNode("b", slow)},
			running: []Pod{{Key: "default/web-0", Owner: "web", Shape: &small, Node: "a"}},
			pods:    replicas("web", 2, small),
			want:    map[string]int{"a": 2},
		},
		"slow nodes if most are slow": {
			nodes: []Node{newNode("a", slow), newNode("b", slow), newNode("c")},
			pods:  replicas("web", 3, small),
			want:  map[string]int{"a": 1, "b": 1, "c": 1},
		},
		"a slow node if the others are unavailable": {
			nodes: []Node{newNode("a", slow), newNode("b", down), newNode("c", cordoned)},
			pods:  replicas("web", 1, small),
			want:  map[string]int{"a": 1},
		},
		"large Pods first, so that all fit": {
			nodes: []Node{newNode("a"), newNode("b", func(n *Node) { n.CPU = 1000 })},
			pods: []Pod{
				{Key: "default/a-small", Shape: &Shape{CPU: 1000}},
				{Key: "default/b-big", Shape: &Shape{CPU: 4000}},
			},
			want: map[string]int{"a": 1, "b": 1},
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			v := view(tt.nodes...)
			for _, p := range tt.running {
				v.PutPod(p)
			}
			got := perNode(Choose(v, tt.pods))
			if name == "even spread across zones of different sizes" && got["b"] > got["a"] {
				got["a"], got["b"] = got["b"], got["a"] // the tie-breaker decides which gets more
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("Pods per node (-want +got):\n%s", diff)
			}
		})
	}
}

func TestChooseRefuses(t *testing.T) {
	ssd := Shape{CPU: 100, Selector: map[string]string{"disk": "ssd"}}
	full := func(n *Node) { n.Pods = 0 }
	tests := map[string]struct {
		nodes   []Node
		running []Pod
		shape   Shape
		want    string
	}{
		"insufficient memory and a cordon": {
			nodes: []Node{newNode("n1"), newNode("n2"), newNode("n3", cordoned)},
			running: []Pod{
				{Key: "a/1", Shape: &Shape{Memory: 7 * gi}, Node: "n1"},
				{Key: "a/2", Shape: &Shape{Memory: 8*gi - 12*gi/10}, Node: "n2"},
			},
			shape: Shape{Memory: 4 * gi},
			want: "0/3 nodes fit: 2 with insufficient memory (needs 4Gi, most free 1.1Gi on n2), 1 cordoned; " +
				"uncordon n3 to make it fit",
		},
		"no hint when no change would make the Pod fit": {
			nodes: []Node{newNode("n1", func(n *Node) { n.Unfit = true }), newNode("n2", func(n *Node) { n.Leaving = true })},
			shape: Shape{CPU: 100},
			want:  "0/2 nodes fit: 1 under resource pressure or failing, 1 shutting down",
		},
		"full disk": {
			nodes: []Node{newNode("n1", func(n *Node) {
				n.Unfit = true
				n.Problem = "its disk is full"
			}), newNode("n2", cordoned)},
			shape: Shape{CPU: 100, Pin: "n1"},
			want:  "0/2 nodes fit: 1 cordoned, 1 under resource pressure or failing (n1: its disk is full)",
		},
		"more cpu than any node has": {
			nodes: []Node{newNode("n1"), newNode("n2", func(n *Node) { n.CPU = 2500 })},
			shape: Shape{CPU: 5000},
			want:  "0/2 nodes fit: 2 with insufficient cpu (needs 5, most free 4 on n1); a request of 4 cpu would fit on n1",
		},
		"a full cluster": {
			nodes:   []Node{newNode("n1"), newNode("n2")},
			running: []Pod{{Key: "a/1", Shape: &Shape{CPU: 4000}, Node: "n1"}, {Key: "a/2", Shape: &Shape{CPU: 4000}, Node: "n2"}},
			shape:   Shape{CPU: 1000},
			want: "0/2 nodes fit: 2 with insufficient cpu (needs 1, most free 0 on n1); no cpu is left: run " +
				"fewer replicas, or add a node",
		},
		"different resources exhausted": {
			nodes:   []Node{newNode("n1"), newNode("n2")},
			running: []Pod{{Key: "a/1", Shape: &Shape{CPU: 4000}, Node: "n1"}, {Key: "a/2", Shape: &Shape{Memory: 8 * gi}, Node: "n2"}},
			shape:   Shape{CPU: 1000, Memory: gi},
			want: "0/2 nodes fit: 1 with insufficient cpu (needs 1, most free 0 on n1), 1 with insufficient " +
				"memory (needs 1Gi, most free 0 on n2); no node has room left: run fewer replicas, or add a node",
		},
		"the greater of two shortages": {
			nodes: []Node{newNode("n1")},
			shape: Shape{CPU: 5000, Memory: 80 * gi},
			want: "0/1 nodes fit: 1 with insufficient memory (needs 80Gi, most free 8Gi on n1; also with " +
				"insufficient cpu: needs 5, most free 4 on n1); a request of 4 cpu and 8Gi memory would fit on n1",
		},
		"a second shortage on one of two nodes": {
			nodes: []Node{newNode("n1"), newNode("n2", func(n *Node) { n.CPU = 2500 })},
			shape: Shape{CPU: 3000, Memory: 80 * gi},
			want: "0/2 nodes fit: 2 with insufficient memory (needs 80Gi, most free 8Gi on n1; 1 of them " +
				"also with insufficient cpu: needs 3, most free 2500m on n2); a request of 8Gi memory would fit on n1",
		},
		"user namespace": {
			nodes: []Node{newNode("n1"), newNode("n2", cordoned, func(n *Node) { n.Users = true })},
			shape: Shape{CPU: 100, Users: true},
			want:  "0/2 nodes fit: 1 cordoned, 1 without user namespaces; uncordon n2 to make it fit",
		},
		"memory limit": {
			nodes: []Node{newNode("n1", func(n *Node) { n.NoMemoryCgroup = true }), newNode("n2", cordoned)},
			shape: Shape{CPU: 100, MemoryLimit: true},
			want: "0/2 nodes fit: 1 cordoned, 1 without the memory cgroup that the Pod's memory limit needs " +
				"(add cgroup_enable=memory to the kernel command line); uncordon n2 to make it fit",
		},
		"with insufficient disk": {
			nodes:   []Node{newNode("n1", func(n *Node) { n.Disk = 10 * gi }), newNode("n2")},
			running: []Pod{{Key: "a/1", Shape: &Shape{Disk: 4 * gi}, Node: "n1"}},
			shape:   Shape{CPU: 4500, Disk: 8 * gi},
			want: "0/2 nodes fit: 2 with insufficient disk (needs 8Gi, most free 6Gi on n1; also with " +
				"insufficient cpu: needs 4500m, most free 4 on n1); a request of 4 cpu and 6Gi " +
				"ephemeral-storage would fit on n1",
		},
		"a label that no node has": {
			nodes: []Node{newNode("n1"), newNode("n2", down)},
			shape: ssd,
			want: "0/2 nodes fit: 1 not ready, 1 not matching the node selector (needs disk=ssd); label n1 " +
				"with disk=ssd to make it fit",
		},
		"the right node is down": {
			nodes: []Node{newNode("n1", func(n *Node) { n.Labels = ssd.Selector; n.Ready = false })},
			shape: ssd,
			want:  "0/1 nodes fit: 1 not ready; it would fit on n1 once that node is ready",
		},
		"a device, which no node has": {
			nodes: []Node{newNode("n1"), newNode("n2", cordoned)},
			shape: Shape{CPU: 100, Absent: "Insufficient example.com/gpu"},
			want: "0/2 nodes fit: 2 without a requested resource (Insufficient example.com/gpu); without " +
				"that request it would fit on n1",
		},
		"a port that is taken": {
			nodes:   []Node{newNode("n1")},
			running: []Pod{{Key: "a/1", Shape: &Shape{Ports: []Port{{Protocol: "TCP", Number: 80}}}, Node: "n1"}},
			shape:   Shape{Ports: []Port{{Protocol: "TCP", Number: 80}}},
			want:    "0/1 nodes fit: 1 with a host port in use",
		},
		"a port reserved for the agent": {
			nodes: []Node{newNode("n1", func(n *Node) { n.Ports = []Port{{Protocol: "TCP", Number: 7373}} })},
			shape: Shape{Ports: []Port{{Protocol: "TCP", Number: 7373}}},
			want:  "0/1 nodes fit: 1 with a host port in use",
		},
		"no room for one more Pod": {
			nodes: []Node{newNode("n1", full)},
			want:  "0/1 nodes fit: 1 at the Pod limit",
		},
		"pinned elsewhere": {
			nodes: []Node{newNode("n1"), newNode("n2", down)},
			shape: Shape{Pin: "n2"},
			want: "0/2 nodes fit: 1 not ready, 1 not matching the required node name (needs n2); it would " +
				"fit on n2 once that node is ready",
		},
		"no nodes": {want: "no node has joined yet"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			v := view(tt.nodes...)
			for _, p := range tt.running {
				v.PutPod(p)
			}
			got := Choose(v, []Pod{{Key: "default/x", Shape: &tt.shape}})[0]
			if got.Refused == nil {
				t.Fatalf("placed on %s, want a refusal", got.Node)
			}
			if got := got.Refused.String(); got != tt.want {
				t.Errorf("refused with\n got %q\nwant %q", got, tt.want)
			}
		})
	}
}

func TestHostPortUsedOncePerNode(t *testing.T) {
	v := view(newNode("a"), newNode("b"))
	got := Choose(v, replicas("web", 3, Shape{Ports: []Port{{Protocol: "TCP", Number: 80}}}))
	want := map[string]int{"a": 1, "b": 1, "": 1}
	if diff := cmp.Diff(want, perNode(got)); diff != "" {
		t.Errorf("Pods per node (-want +got):\n%s", diff)
	}
}

// The Pods have no requests and no siblings, and their load appears only after they start. They
// must be spread anyway.
func TestJobBurstIsSpread(t *testing.T) {
	busier := func(n *Node) {
		n.Load = 0.2
		n.Pods = 250
	}
	v := view(newNode("a", func(n *Node) { n.Pods = 250 }), newNode("b", busier), newNode("c", busier))
	var jobs []Pod
	for i := range 50 {
		jobs = append(jobs, replicas(fmt.Sprint("job", i), 1, Shape{})...)
	}
	if got := perNode(Choose(v, jobs)); got["a"] > 3*podsPerStep || got["a"] <= max(got["b"], got["c"]) || min(got["b"], got["c"]) < podsPerStep {
		t.Errorf("Pods per node = %v, want only slightly more on the idle node", got)
	}
}

func TestEqualPodsShareRefusal(t *testing.T) {
	got := Choose(view(newNode("a")), replicas("web", 3, Shape{CPU: 9000}))
	if got[0].Refused == nil || got[0].Refused != got[1].Refused || got[1].Refused != got[2].Refused {
		t.Errorf("refusals of equal Pods are %p, %p and %p, want the same pointer", got[0].Refused, got[1].Refused, got[2].Refused)
	}
}

func TestViewFollowsChanges(t *testing.T) {
	oneCore := Shape{CPU: 1000}
	big := []Pod{{Key: "default/big", Shape: &Shape{CPU: 4000}}}
	fits := func(v *View) bool { return Choose(v, big)[0].Node != "" }
	steps := []struct {
		name   string
		change func(*View)
		fits   bool
	}{
		{"empty view", func(*View) {}, false},
		{"add Pod before its node", func(v *View) { v.PutPod(Pod{Key: "a/1", Shape: &oneCore, Node: "a"}) }, false},
		{"add node", func(v *View) { v.PutNode(newNode("a")) }, false},
		{"remove Pod", func(v *View) { v.RemovePod("a/1") }, true},
		{"add Pod again", func(v *View) { v.PutPod(Pod{Key: "a/1", Shape: &oneCore, Node: "a"}) }, false},
		{"shrink Pod", func(v *View) { v.PutPod(Pod{Key: "a/1", Shape: &Shape{}, Node: "a"}) }, true},
		{"move Pod to another node", func(v *View) { v.PutPod(Pod{Key: "a/1", Shape: &oneCore, Node: "b"}) }, true},
		{"cordon node", func(v *View) { v.PutNode(newNode("a", cordoned)) }, false},
		{"uncordon node", func(v *View) { v.PutNode(newNode("a")) }, true},
		{"move Pod back", func(v *View) { v.PutPod(Pod{Key: "a/1", Shape: &oneCore, Node: "a"}) }, false},
		{"remove node but not its Pod", func(v *View) { v.RemoveNode("a") }, false},
		{"add larger node with the same name", func(v *View) { v.PutNode(newNode("a", func(n *Node) { n.CPU = 5000 })) }, true},
		{"make Pod pending", func(v *View) { v.PutPod(Pod{Key: "a/1", Shape: &oneCore}) }, true},
	}
	v := NewView()
	for _, s := range steps {
		s.change(v)
		if got := fits(v); got != s.fits {
			t.Fatalf("after %q: fits %v, want %v", s.name, got, s.fits)
		}
	}
	v.RemoveNode("a")
	if len(v.byName) != 0 || len(v.owners) != 0 || len(v.pods) != 0 {
		t.Errorf("the emptied view still has nodes %v, owners %v, Pods %v", v.byName, v.owners, v.pods)
	}
}

func TestGeneration(t *testing.T) {
	v := view(newNode("a"))
	before := v.Generation()
	v.PutPod(Pod{Key: "a/1", Shape: &Shape{CPU: 1}, Node: "a"})
	v.SetLoad("a", 0.5)
	if v.Generation() != before {
		t.Error("placing a Pod or setting a load changed the generation")
	}
	v.RemovePod("a/1")
	if v.Generation() == before {
		t.Error("removing a Pod did not change the generation")
	}
	before = v.Generation()
	v.PutNode(newNode("b"))
	if v.Generation() == before {
		t.Error("adding a node did not change the generation")
	}
}

func TestTiesBreakByNameAlone(t *testing.T) {
	v, w := NewView(), NewView()
	for i := range 50 {
		v.PutNode(newNode(fmt.Sprintf("n%d", i)))
		w.PutNode(newNode(fmt.Sprintf("n%d", 49-i)))
	}
	pods := replicas("web", 70, Shape{CPU: 10})
	if diff := cmp.Diff(Choose(v, pods), Choose(w, pods)); diff != "" {
		t.Errorf("the result depends on the order in which nodes were added:\n%s", diff)
	}
	first := func(owner string) string { return Choose(v, replicas(owner, 2, Shape{CPU: 10}))[0].Node }
	var got []string
	for _, o := range []string{"a", "b", "c", "d", "e", "f"} {
		got = append(got, first(o))
	}
	if s := strings.Join(got, " "); strings.Count(s, got[0]) == len(got) {
		t.Errorf("the first Pods of six owners all went to %s", got[0])
	}
}
