package scheduling

import (
	"cmp"
	"slices"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/testtier"
)

func TestAChoiceTellsWhatDecidedIt(t *testing.T) {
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
			nodes:   []Node{machine("a", in("z1")), machine("b", in("z1")), machine("c", in("z2"))},
			running: []Pod{{Key: "default/x", Owner: "web", Shape: &small, Node: "a"}},
			shape:   small, want: "the fewest of its siblings run in that zone", best: []string{"c", "b", "a"},
		},
		"siblings on the node": {
			nodes:   []Node{machine("a"), machine("b")},
			running: []Pod{{Key: "default/x", Owner: "web", Shape: &small, Node: "a"}},
			shape:   small, want: "the fewest of its siblings run there", best: []string{"b", "a"},
		},
		"room": {
			nodes:   []Node{machine("a"), machine("b")},
			running: []Pod{{Key: "default/x", Shape: &Shape{CPU: 3000}, Node: "a"}},
			shape:   small, want: "it had the most room", best: []string{"b", "a"},
		},
		"load":         {nodes: []Node{machine("a", busy), machine("b")}, shape: small, want: "it was the least busy", best: []string{"b", "a"}},
		"images":       {nodes: []Node{machine("a"), machine("b", func(n *Node) { n.Images = []string{"web"} })}, shape: Shape{Images: []string{"web"}}, want: "it had the most of the images", best: []string{"b", "a"}},
		"nobody else":  {nodes: []Node{machine("a"), machine("b", cordoned)}, shape: small, want: "", best: []string{"a"}},
		"no more than": {nodes: []Node{machine("a"), machine("b", busy), machine("c", busy), machine("d", busy, func(n *Node) { n.CPU /= 2 })}, shape: small, want: "it was the least busy", best: nil},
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
				t.Errorf("the best are %v, want %v", best, tt.best)
			}
		})
	}
}

func TestASurveyCountsEveryNodeThatCouldNotTakeThePodOnce(t *testing.T) {
	big := Shape{CPU: 3000, Memory: 6 * gi}
	v := view(machine("a"), machine("b", cordoned, down), machine("c"), machine("d", cordoned), machine("e"))
	v.PutPod(Pod{Key: "default/x", Shape: &Shape{Memory: 7 * gi}, Node: "c"})
	v.PutPod(Pod{Key: "default/y", Shape: &Shape{CPU: 3500}, Node: "e"})
	for _, count := range []int{1, 2} { // a Pod alone, and a heap
		c := Choose(v, replicas("web", count, big))[0]
		want := &Survey{Nodes: 5, Refused: []Reason{{Filter: NotReady, Nodes: 1}, {Filter: Cordoned, Nodes: 1}, {Filter: CPU, Nodes: 1}, {Filter: Memory, Nodes: 1}}}
		if diff := gocmp.Diff(want, c.Survey); diff != "" {
			t.Errorf("%d Pods (-want +got):\n%s", count, diff)
		}
	}
}

// The nodes that a choice tells of are those that would have been chosen had the
// better ones not been there.
func TestTheRunnersUpAreThoseThatWouldHaveWonElse(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		nodes, running, waiting := scene(t)
		if len(waiting) == 0 {
			return
		}
		one := waiting[:1]
		first := Choose(build(nodes, running), one)[0]
		left := slices.Clone(nodes)
		for _, s := range first.Best {
			got := Choose(build(left, running), one)[0].Node
			if got != s.Node {
				t.Fatalf("told of %q, but without those before it %q is chosen", s.Node, got)
			}
			left = slices.DeleteFunc(left, func(n Node) bool { return n.Name == s.Node })
		}
	})
}

func TestTheMiBThatANodeLacksAreNotOverstated(t *testing.T) {
	for _, mib := range []int64{0, 1, 2, 3, 5, 64, 100, 1000} {
		s := Score{Lacks: sizeStep(mib << 20)}
		if got := int64(s.MiB()); got > mib || got < mib*2/3 || cmp.Compare(got, 0) != cmp.Compare(mib, 0) {
			t.Errorf("%d MiB are told as %d", mib, got)
		}
	}
}
