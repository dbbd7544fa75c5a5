package scheduling

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/testtier"
)

func important(value int32, s Shape) *Shape {
	s.Priority = &value
	return &s
}

func anybody() func(string) bool { return func(string) bool { return true } }

func TestPreemptionTakesTheFewestAndLeastImportant(t *testing.T) {
	running := func(name, node string, priority int32, cpu int64) Pod {
		return Pod{Key: name, Node: node, Shape: important(priority, Shape{CPU: cpu})}
	}
	tests := map[string]struct {
		running []Pod
		shape   Shape
		guard   func() func(string) bool
		want    string
	}{
		"one rather than two":                   {[]Pod{running("a", "n1", 1, 2000), running("b", "n1", 1, 2000), running("c", "n2", 1, 4000)}, Shape{CPU: 3000}, anybody, "n2 c"},
		"the least important":                   {[]Pod{running("a", "n1", 2, 4000), running("b", "n2", 1, 4000)}, Shape{CPU: 3000}, anybody, "n2 b"},
		"two of little importance for one":      {[]Pod{running("a", "n1", 1, 2000), running("b", "n1", 1, 2000), running("c", "n2", 5, 4000)}, Shape{CPU: 3000}, anybody, "n1 a b"},
		"no more than it needs":                 {[]Pod{running("a", "n1", 1, 2000), running("b", "n1", 2, 2000), running("c", "n2", 9, 4000)}, Shape{CPU: 2000}, anybody, "n1 a"},
		"nobody who is as important":            {[]Pod{running("a", "n1", 9, 4000), running("b", "n2", 10, 4000)}, Shape{CPU: 3000}, anybody, ""},
		"nobody where that is not enough":       {[]Pod{running("a", "n1", 1, 2000), running("b", "n1", 9, 2000), running("c", "n2", 9, 4000)}, Shape{CPU: 3000}, anybody, ""},
		"nobody who is needed":                  {[]Pod{running("a", "n1", 1, 4000), running("b", "n2", 2, 4000)}, Shape{CPU: 3000}, func() func(string) bool { return func(key string) bool { return key != "a" } }, "n2 b"},
		"who keeps it away, not who takes room": {[]Pod{{Key: "a", Node: "n1", Labels: app("db"), Shape: important(1, Shape{})}, running("b", "n1", 0, 100), running("c", "n2", 9, 4000)}, Shape{CPU: 1000, Rules: NewRules(Rules{Apart: []Neighbourhood{withApp(host, "db")}})}, anybody, "n1 a"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			v := view(machine("n1"), machine("n2"))
			for _, p := range tt.running {
				v.PutPod(p)
			}
			got := ""
			if plan := v.Preempt(Pod{Key: "new", Shape: important(9, tt.shape), Labels: app("web")}, tt.guard); plan != nil {
				slices.Sort(plan.Pods)
				got = plan.Node + " " + strings.Join(plan.Pods, " ")
			}
			if got != tt.want {
				t.Errorf("stops %q, want %q", got, tt.want)
			}
		})
	}
}

// Whoever is stopped waits again, and may stop others. It ends, and then no Pod waits that a less
// important one keeps out.
func TestPreemptionComesToRest(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		nodes, running, waiting := crowd(t)
		for i := range nodes {
			nodes[i].Pods = rapid.Int64Range(0, 3).Draw(t, "room")
		}
		pods := map[string]Pod{}
		for _, p := range slices.Concat(running, waiting) {
			p.Shape = important(rapid.Int32Range(0, 3).Draw(t, "priority"), *p.Shape)
			p.Node, p.Leaving = "", false
			pods[p.Key] = p
		}
		v := crowded(nodes, nil)
		for round := 0; ; round++ {
			if round > 20*len(pods) {
				t.Fatalf("%d Pods push each other out for ever", len(pods))
			}
			var wait []Pod
			for _, key := range sortedKeys(pods) {
				if pods[key].Node == "" {
					wait = append(wait, pods[key])
				}
			}
			var plan *Preemption
			for i, c := range Choose(v, wait) {
				if p := wait[i]; c.Node != "" {
					p.Node = c.Node
					pods[p.Key] = p
					v.PutPod(p)
				}
			}
			slices.SortStableFunc(wait, func(a, b Pod) int { return int(*b.Shape.Priority - *a.Shape.Priority) })
			for _, p := range wait {
				if pods[p.Key].Node == "" && plan == nil {
					if plan = v.Preempt(p, anybody); plan != nil {
						for _, key := range plan.Pods {
							if *pods[key].Shape.Priority >= *p.Shape.Priority {
								t.Fatalf("%s is stopped for %s, which is no more important", key, p.Key)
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

func TestTheImportantAreFirst(t *testing.T) {
	v := view(machine("a", func(n *Node) { n.Pods = 2 }))
	v.PutClass("high", Priority{Value: 10})
	pods := replicas("web", 3, Shape{CPU: 1000})
	pods[2].Shape = &Shape{CPU: 1, Class: "high"}
	got := Choose(v, pods)
	if got[2].Node == "" || got[2].Priority != 10 {
		t.Errorf("the important Pod got %+v", got[2])
	}
	pods[2].Shape = &Shape{Class: "none"}
	if got := fmt.Sprint(Choose(v, pods)[2].Refused); got != "0/1 nodes fit: 1 unable to tell its priority (there is no priorityclass none)" {
		t.Errorf("a class that is not there: %s", got)
	}
}
