package scheduling

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

// drawCluster generates nodes, running Pods and pending Pods.
func drawCluster(t *rapid.T) (nodes []Node, running, waiting []Pod) {
	labels := rapid.SampledFrom([]map[string]string{nil, {"disk": "ssd"}, {"disk": "hdd"}})
	for i := range rapid.IntRange(0, 8).Draw(t, "nodes") {
		nodes = append(nodes, Node{
			Name:     fmt.Sprintf("n%d", i),
			Zone:     rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "zone"),
			Labels:   labels.Draw(t, "labels"),
			CPU:      rapid.Int64Range(0, 8).Draw(t, "cpu") * 500,
			Memory:   rapid.Int64Range(0, 8).Draw(t, "memory") * gi,
			Disk:     rapid.Int64Range(0, 8).Draw(t, "disk") * gi,
			Pods:     rapid.Int64Range(0, 6).Draw(t, "pods"),
			Ready:    rapid.IntRange(0, 4).Draw(t, "ready") > 0,
			Cordoned: rapid.IntRange(0, 4).Draw(t, "cordoned") == 0,
			Users:    rapid.Bool().Draw(t, "users"),
			Load:     rapid.Float64Range(0, 1).Draw(t, "load"),
			Images:   rapid.SampledFrom([][]string{nil, {"x"}, {"x", "y"}}).Draw(t, "images"),
		})
	}
	shapes := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) *Shape {
		s := &Shape{
			CPU:      rapid.Int64Range(0, 4).Draw(t, "cpu") * 250,
			Memory:   rapid.Int64Range(0, 4).Draw(t, "memory") * gi / 2,
			Users:    rapid.IntRange(0, 4).Draw(t, "own users") == 0,
			Disk:     max(rapid.Int64Range(-6, 4).Draw(t, "disk"), 0) * gi,
			Selector: labels.Draw(t, "selector"),
			Images:   rapid.SampledFrom([][]string{nil, {"x"}, {"y"}, {"z"}}).Draw(t, "images"),
		}
		if rapid.IntRange(0, 5).Draw(t, "port") == 0 {
			s.Ports = []Port{{Protocol: "TCP", Number: 80}}
		}
		return s
	}), 1, 4).Draw(t, "shapes")
	owner := rapid.SampledFrom([]string{"", "web", "api", "db"})
	pod := func(kind string, i int) Pod {
		return Pod{Key: fmt.Sprintf("%s/%d", kind, i), Owner: owner.Draw(t, "owner"), Shape: rapid.SampledFrom(shapes).Draw(t, "shape")}
	}
	for i := range rapid.IntRange(0, 10).Draw(t, "running") {
		p := pod("running", i)
		p.Node = fmt.Sprintf("n%d", rapid.IntRange(0, 8).Draw(t, "on"))
		p.Terminating = rapid.Bool().Draw(t, "leaving")
		running = append(running, p)
	}
	for i := range rapid.IntRange(0, 30).Draw(t, "waiting") {
		waiting = append(waiting, pod("waiting", i))
	}
	return nodes, running, waiting
}

func build(nodes []Node, running []Pod) *View {
	v := view(nodes...)
	for _, p := range running {
		v.PutPod(p)
	}
	return v
}

// A node is never overcommitted, and never gets a Pod that its filters reject.
func TestNoOvercommit(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		nodes, running, waiting := drawCluster(t)
		v := build(nodes, running)
		got := Choose(v, waiting)
		for i, c := range got {
			if (c.Node == "") == (c.Refused == nil) {
				t.Fatalf("%s: got node %q and refusal %v, want exactly one of them", waiting[i].Key, c.Node, c.Refused)
			}
		}
		for _, n := range nodes {
			var cpu, memory, disk, pods int64
			var gotNewPod bool
			ports := map[Port]int{}
			tally := func(p Pod) {
				cpu += p.Shape.CPU
				memory += p.Shape.Memory
				disk += p.Shape.Disk
				pods++
				for _, port := range p.Shape.Ports {
					ports[port]++
				}
			}
			for _, p := range running {
				if p.Node == n.Name {
					tally(p)
				}
			}
			for i, p := range waiting {
				if got[i].Node != n.Name {
					continue
				}
				gotNewPod = true
				tally(p)
				if !n.Ready || n.Cordoned || p.Shape.Users && !n.Users || len(p.Shape.Selector) > 0 && n.Labels["disk"] != p.Shape.Selector["disk"] {
					t.Fatalf("%s was placed on %s, which fails a filter", p.Key, n.Name)
				}
				if cpu > n.CPU && p.Shape.CPU > 0 || memory > n.Memory && p.Shape.Memory > 0 || disk > n.Disk && p.Shape.Disk > 0 {
					t.Fatalf("%s was placed on %s, which lacks the resources", p.Key, n.Name)
				}
				for _, port := range p.Shape.Ports {
					if ports[port] > 1 {
						t.Fatalf("%s was placed on %s, where port %v is in use", p.Key, n.Name, port)
					}
				}
			}
			if gotNewPod && pods > n.Pods {
				t.Fatalf("%s allows %d Pods but has %d", n.Name, n.Pods, pods)
			}
		}
	})
}

// A rejected Pod fits on no node after all other Pods are placed.
func TestRefusedPodsFitNowhere(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		nodes, running, waiting := drawCluster(t)
		v := build(nodes, running)
		for i, c := range Choose(v, waiting) {
			p := waiting[i]
			if c.Node != "" {
				p.Node = c.Node
				v.PutPod(p)
			} else if c.Refused.Nodes != len(nodes) {
				t.Fatalf("refusal covers %d of %d nodes", c.Refused.Nodes, len(nodes))
			} else {
				sum := 0
				for _, r := range c.Refused.Reasons {
					sum += r.Nodes
				}
				if sum != len(nodes) {
					t.Fatalf("reasons %v account for %d of %d nodes", c.Refused.Reasons, sum, len(nodes))
				}
			}
		}
		for _, p := range waiting {
			if _, placed := v.pods[p.Key]; !placed && Choose(v, []Pod{p})[0].Node != "" {
				t.Fatalf("%s was refused though a node fits", p.Key)
			}
		}
	})
}

// Choices and refusals do not depend on the order of Pods or nodes.
func TestOrderDoesNotMatter(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		nodes, running, waiting := drawCluster(t)
		want := map[string]string{}
		for i, c := range Choose(build(nodes, running), waiting) {
			want[waiting[i].Key] = c.Node
			if c.Refused != nil {
				want[waiting[i].Key] = c.Refused.String()
			}
		}
		r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		shuffle := func(pods []Pod) []Pod {
			pods = slices.Clone(pods)
			r.Shuffle(len(pods), func(i, j int) { pods[i], pods[j] = pods[j], pods[i] })
			return pods
		}
		nodes = slices.Clone(nodes)
		r.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		waiting = shuffle(waiting)
		got := map[string]string{}
		for i, c := range Choose(build(nodes, shuffle(running)), waiting) {
			got[waiting[i].Key] = c.Node
			if c.Refused != nil {
				got[waiting[i].Key] = c.Refused.String()
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("the result depends on the order (-first +second):\n%s", diff)
		}
	})
}

// On identical nodes, the number of an owner's Pods per node differs by at most one. The same holds
// for the number per zone if the zones are of equal size.
func TestSpreadIsEvenOnIdenticalNodes(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		zones := rapid.IntRange(1, 4).Draw(t, "zones")
		each := rapid.IntRange(1, 4).Draw(t, "nodes in a zone")
		v := NewView()
		for i := range zones * each {
			n := newNode(fmt.Sprintf("n%d", i), inZone(fmt.Sprintf("z%d", i%zones)))
			n.Pods = 60 * 4 // room for all Pods
			v.PutNode(n)
		}
		count := rapid.IntRange(1, 60).Draw(t, "replicas")
		rounds := rapid.IntRange(1, 4).Draw(t, "rounds")
		nodes := map[string]int{}
		inZone := map[int]int{}
		for round := range rounds {
			pods := replicas("web", count, Shape{CPU: 1})
			for i, c := range Choose(v, pods) {
				pods[i].Key = fmt.Sprintf("%d/%d", round, i)
				pods[i].Node = c.Node
				v.PutPod(pods[i])
				nodes[c.Node]++
				var n int
				fmt.Sscanf(c.Node, "n%d", &n)
				inZone[n%zones]++
			}
		}
		low := 1 << 30
		high := 0
		for i := range zones * each {
			n := nodes[fmt.Sprintf("n%d", i)]
			low = min(low, n)
			high = max(high, n)
		}
		zlow := 1 << 30
		zhigh := 0
		for z := range zones {
			zlow = min(zlow, inZone[z])
			zhigh = max(zhigh, inZone[z])
		}
		if high-low > 1 || zhigh-zlow > 1 {
			t.Fatalf("got %d to %d Pods per node and %d to %d per zone, want differences of at most 1", low, high, zlow, zhigh)
		}
	})
}

// Choose leaves the view unchanged, and a view behaves the same regardless of its history.
func TestViewIsIndependentOfHistory(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		nodes, running, waiting := drawCluster(t)
		others, moved, _ := drawCluster(t)
		v := build(others, moved)
		Choose(v, waiting)
		for _, p := range moved {
			v.RemovePod(p.Key)
		}
		for _, n := range others {
			v.RemoveNode(n.Name)
		}
		if nodes, pods := v.Len(); nodes != 0 || pods != 0 || len(v.byName) != 0 || len(v.images.ids) != 0 || len(v.zones.ids) != 0 {
			t.Fatalf("the emptied view still has %d nodes, %d Pods, names %v", nodes, pods, v.byName)
		}
		for _, p := range running {
			v.PutPod(p)
		}
		for _, n := range nodes {
			v.PutNode(n)
		}
		want, got := Choose(build(nodes, running), waiting), Choose(v, waiting)
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("a reused view gives different results (-fresh +used):\n%s", diff)
		}
	})
}
