package scheduling

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func withPriority(value int32, s Shape) *Shape {
	s.Priority = &value
	return &s
}

func allowAll() func(string) bool { return func(string) bool { return true } }

func TestPreemptVictims(t *testing.T) {
	running := func(name, node string, priority int32, cpu int64) Pod {
		return Pod{Key: name, Node: node, Shape: withPriority(priority, Shape{CPU: cpu})}
	}
	tests := map[string]struct {
		running []Pod
		shape   Shape
		guard   func() func(string) bool
		want    string
	}{
		"one rather than two":                          {[]Pod{running("a", "n1", 1, 2000), running("b", "n1", 1, 2000), running("c", "n2", 1, 4000)}, Shape{CPU: 3000}, allowAll, "n2 c"},
		"lowest priority":                              {[]Pod{running("a", "n1", 2, 4000), running("b", "n2", 1, 4000)}, Shape{CPU: 3000}, allowAll, "n2 b"},
		"two low-priority Pods rather than one higher": {[]Pod{running("a", "n1", 1, 2000), running("b", "n1", 1, 2000), running("c", "n2", 5, 4000)}, Shape{CPU: 3000}, allowAll, "n1 a b"},
		"no more than necessary":                       {[]Pod{running("a", "n1", 1, 2000), running("b", "n1", 2, 2000), running("c", "n2", 9, 4000)}, Shape{CPU: 2000}, allowAll, "n1 a"},
		"no victims of equal priority":                 {[]Pod{running("a", "n1", 9, 4000), running("b", "n2", 10, 4000)}, Shape{CPU: 3000}, allowAll, ""},
		"no victims if that is not enough":             {[]Pod{running("a", "n1", 1, 2000), running("b", "n1", 9, 2000), running("c", "n2", 9, 4000)}, Shape{CPU: 3000}, allowAll, ""},
		"no protected victims":                         {[]Pod{running("a", "n1", 1, 4000), running("b", "n2", 2, 4000)}, Shape{CPU: 3000}, func() func(string) bool { return func(key string) bool { return key != "a" } }, "n2 b"},
		"victim by anti-affinity, not capacity":        {[]Pod{{Key: "a", Node: "n1", Labels: app("db"), Shape: withPriority(1, Shape{})}, running("b", "n1", 0, 100), running("c", "n2", 9, 4000)}, Shape{CPU: 1000, Rules: NewRules(Rules{Apart: []AffinityTerm{withApp(host, "db")}})}, allowAll, "n1 a"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			v := view(newNode("n1"), newNode("n2"))
			for _, p := range tt.running {
				v.PutPod(p)
			}
			got := ""
			if plan := v.Preempt(Pod{Key: "new", Shape: withPriority(9, tt.shape), Labels: app("web")}, tt.guard); plan != nil {
				slices.Sort(plan.Pods)
				got = plan.Node + " " + strings.Join(plan.Pods, " ")
			}
			if got != tt.want {
				t.Errorf("preemption = %q, want %q", got, tt.want)
			}
		})
	}
}

// Preempted Pods become pending and may preempt others. This must converge, after which no Pod is
// blocked by one of lower priority.
func TestPreemptionConverges(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		nodes, running, waiting := drawWithRules(t)
		for i := range nodes {
			nodes[i].Pods = rapid.Int64Range(0, 3).Draw(t, "room")
		}
		pods := map[string]Pod{}
		for _, p := range slices.Concat(running, waiting) {
			p.Shape = withPriority(rapid.Int32Range(0, 3).Draw(t, "priority"), *p.Shape)
			p.Node = ""
			p.Terminating = false
			pods[p.Key] = p
		}
		v := buildWithNamespaces(nodes, nil)
		for round := 0; ; round++ {
			if round > 20*len(pods) {
				t.Fatalf("%d Pods preempt each other forever", len(pods))
			}
			var pending []Pod
			for _, key := range sortedKeys(pods) {
				if pods[key].Node == "" {
					pending = append(pending, pods[key])
				}
			}
			var plan *Preemption
			for i, c := range Choose(v, pending) {
				p := pending[i]
				if c.Node != "" {
					p.Node = c.Node
					pods[p.Key] = p
					v.PutPod(p)
				}
			}
			slices.SortStableFunc(pending, func(a, b Pod) int { return int(*b.Shape.Priority - *a.Shape.Priority) })
			for _, p := range pending {
				if pods[p.Key].Node == "" && plan == nil {
					plan = v.Preempt(p, allowAll)
					if plan != nil {
						for _, key := range plan.Pods {
							if *pods[key].Shape.Priority >= *p.Shape.Priority {
								t.Fatalf("%s was preempted for %s, which has no higher priority", key, p.Key)
							}
						}
					}
				}
			}
			if plan == nil {
				return
			}
			for _, key := range plan.Pods {
				p := pods[key]
				p.Node = ""
				pods[key] = p
				v.RemovePod(key)
			}
		}
	})
}

func TestHigherPriorityIsScheduledFirst(t *testing.T) {
	v := view(newNode("a", func(n *Node) { n.Pods = 2 }))
	v.PutClass("high", Priority{Value: 10})
	pods := replicas("web", 3, Shape{CPU: 1000})
	pods[2].Shape = &Shape{CPU: 1, Class: "high"}
	got := Choose(v, pods)
	if got[2].Node == "" || got[2].Priority != 10 {
		t.Errorf("choice for the high-priority Pod = %+v, want a node", got[2])
	}
	pods[2].Shape = &Shape{Class: "none"}
	if got := fmt.Sprint(Choose(v, pods)[2].Refused); got != "0/1 nodes fit: 1 blocked by a missing PriorityClass (priorityclass none not found)" {
		t.Errorf("refusal for a missing PriorityClass = %s, want one that names the class", got)
	}
}
