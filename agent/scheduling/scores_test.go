package scheduling

import (
	"cmp"
	"slices"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestDecided(t *testing.T) {
	small := Shape{CPU: 400}
	busy := func(n *Node) { n.Load = 1 }
	tests := map[string]struct {
		nodes   []Node
		running []Pod
		shape   Shape
		want    string
		best    []string
	}{
		"siblings in the zone": {
			nodes:   []Node{newNode("a", inZone("z1")), newNode("b", inZone("z1")), newNode("c", inZone("z2"))},
			running: []Pod{{Key: "default/x", Owner: "web", Shape: &small, Node: "a"}},
			shape:   small, want: "its zone had the fewest Pods of the same workload", best: []string{"c", "b", "a"},
		},
		"siblings on the node": {
			nodes:   []Node{newNode("a"), newNode("b")},
			running: []Pod{{Key: "default/x", Owner: "web", Shape: &small, Node: "a"}},
			shape:   small, want: "it had the fewest Pods of the same workload", best: []string{"b", "a"},
		},
		"room": {
			nodes:   []Node{newNode("a"), newNode("b")},
			running: []Pod{{Key: "default/x", Shape: &Shape{CPU: 3000}, Node: "a"}},
			shape:   small, want: "it had the most free capacity", best: []string{"b", "a"},
		},
		"load":          {nodes: []Node{newNode("a", busy), newNode("b")}, shape: small, want: "it was the least busy", best: []string{"b", "a"}},
		"images":        {nodes: []Node{newNode("a"), newNode("b", func(n *Node) { n.Images = []string{"web"} })}, shape: Shape{Images: []string{"web"}}, want: "it had the least image data to download", best: []string{"b", "a"}},
		"no runner-up":  {nodes: []Node{newNode("a"), newNode("b", cordoned)}, shape: small, want: "", best: []string{"a"}},
		"at most three": {nodes: []Node{newNode("a"), newNode("b", busy), newNode("c", busy), newNode("d", busy, func(n *Node) { n.CPU /= 2 })}, shape: small, want: "it was the least busy", best: nil},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			v := view(tt.nodes...)
			for _, p := range tt.running {
				v.PutPod(p)
			}
			c := Choose(v, []Pod{{Key: "default/new", Owner: "web", Shape: &tt.shape}})[0]
			if got := c.Decided(); got != tt.want {
				t.Errorf("decided by %q, want %q", got, tt.want)
			}
			var best []string
			for _, s := range c.Best {
				if s.Node != "" {
					best = append(best, s.Node)
				}
			}
			if tt.best != nil && !slices.Equal(best, tt.best) || len(best) > 3 {
				t.Errorf("best nodes = %v, want %v", best, tt.best)
			}
		})
	}
}

func TestSurveyCountsEachNodeOnce(t *testing.T) {
	big := Shape{CPU: 3000, Memory: 6 * gi}
	v := view(newNode("a"), newNode("b", cordoned, down), newNode("c"), newNode("d", cordoned), newNode("e"))
	v.PutPod(Pod{Key: "default/x", Shape: &Shape{Memory: 7 * gi}, Node: "c"})
	v.PutPod(Pod{Key: "default/y", Shape: &Shape{CPU: 3500}, Node: "e"})
	for _, count := range []int{1, 2} { // the single-Pod path and the heap path
		c := Choose(v, replicas("web", count, big))[0]
		want := &Survey{Nodes: 5, Refused: []Reason{{Filter: NotReady, Nodes: 1}, {Filter: Cordoned, Nodes: 1}, {Filter: CPU, Nodes: 1}, {Filter: Memory, Nodes: 1}}}
		if diff := gocmp.Diff(want, c.Survey); diff != "" {
			t.Errorf("%d Pods (-want +got):\n%s", count, diff)
		}
	}
}

// Each runner-up is the node that would be chosen without the better ones.
func TestRunnersUp(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		nodes, running, waiting := drawCluster(t)
		if len(waiting) == 0 {
			return
		}
		pods := waiting[:1]
		first := Choose(build(nodes, running), pods)[0]
		remaining := slices.Clone(nodes)
		for _, s := range first.Best {
			got := Choose(build(remaining, running), pods)[0].Node
			if got != s.Node {
				t.Fatalf("listed %q, but %q is chosen without the better nodes", s.Node, got)
			}
			remaining = slices.DeleteFunc(remaining, func(n Node) bool { return n.Name == s.Node })
		}
	})
}

func TestScoreMiBIsLowerBound(t *testing.T) {
	for _, mib := range []int64{0, 1, 2, 3, 5, 64, 100, 1000} {
		s := Score{Missing: sizeStep(mib << 20)}
		if got := int64(s.MiB()); got > mib || got < mib*2/3 || cmp.Compare(got, 0) != cmp.Compare(mib, 0) {
			t.Errorf("%d MiB are reported as %d MiB, want a lower bound of at least two thirds", mib, got)
		}
	}
}
