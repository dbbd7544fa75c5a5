package scheduling

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/agent/scheduling/usage"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

func newQuota(name string, r usage.Resource, hard int64) usage.Quota {
	return usage.Quota{Name: name, Bounds: []usage.Bound{{Resource: r, Hard: hard}}}
}

func quotaPod(namespace, name string, memory int64) Pod {
	takes := &usage.Pod{Amounts: usage.Amounts{usage.Pods: 1, usage.LimitsMemory: memory}}
	return Pod{Key: namespace + "/" + name, Shape: &Shape{Takes: takes}, Labels: &Labels{Namespace: namespace}}
}

func TestQuotaBlocksPods(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", Pods: 100, Ready: true})
	v.PutQuota("shop", newQuota("team", usage.Pods, 3))
	pods := []Pod{quotaPod("shop", "a", 0), quotaPod("other", "x", 0), quotaPod("shop", "b", 0), quotaPod("shop", "c", 0), quotaPod("shop", "d", 0), quotaPod("other", "y", 0)}
	refused := 0
	for i, c := range Choose(v, pods) { // one class that spans two namespaces
		if c.Refused == nil {
			pods[i].Node = c.Node
			v.PutPod(pods[i])
			continue
		}
		refused++
		if got, want := c.Refused.String(), `quota "team" in namespace shop is used up: 3 of 3 Pods`; got != want || !c.Refused.Has(OverQuota) {
			t.Errorf("refusal = %q, want %q", got, want)
		}
	}
	if refused != 1 || v.Used("shop", "team")[usage.Pods] != 3 {
		t.Errorf("%d Pods refused and %d counted, want 1 and 3", refused, v.Used("shop", "team")[usage.Pods])
	}
	next := quotaPod("shop", "e", 0)
	v.Without([]string{"shop/a"}, func() {
		if r := v.Refuse(next); r != nil {
			t.Errorf("refused after an old Pod was removed: %s", r)
		}
	})
	if v.Refuse(next) == nil {
		t.Error("a fourth Pod fits, want it blocked by the quota of 3")
	}
	generation := v.Generation()
	v.RemoveQuota("shop", "team")
	if v.Refuse(next) != nil || v.Generation() == generation {
		t.Error("a Pod is still blocked by a removed quota")
	}
}

func TestFullQuotaAllowsReplacements(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", Pods: 100, Ready: true})
	v.PutQuota("shop", newQuota("team", usage.Pods, 1))
	old := quotaPod("shop", "a", 0)
	old.Node = "n1"
	v.PutPod(old)
	next := quotaPod("shop", "b", 0)
	if v.Refuse(next) == nil {
		t.Fatal("the quota allows a second Pod")
	}
	next.Replacement = true
	if r := v.Refuse(next); r != nil {
		t.Errorf("the replacement of a Pod that must leave its node was refused: %s", r)
	}
	old.Terminating = true
	next.Replacement = false
	v.PutPod(old)
	if r := v.Refuse(next); r != nil {
		t.Errorf("the replacement of a terminating Pod was refused: %s", r)
	}
}

// After any sequence of changes, no quota is exceeded, usage matches the placed Pods, and no Pod is
// blocked by a quota that has room for it.
func TestQuotasAreNeitherExceededNorDrift(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		v := NewView()
		v.PutNode(Node{Name: "n1", Pods: 1000, Ready: true})
		hard := map[string]int64{}
		running := map[string]Pod{}
		sum := func(namespace string) (n int64) {
			for _, p := range running {
				if p.Labels.Namespace == namespace {
					n += p.Shape.Takes.Amounts[usage.LimitsMemory]
				}
			}
			return n
		}
		next := 0
		t.Repeat(map[string]func(*rapid.T){
			"quota": func(t *rapid.T) {
				ns := rapid.SampledFrom([]string{"a", "b"}).Draw(t, "namespace")
				hard[ns] = int64(rapid.IntRange(0, 40).Draw(t, "hard"))
				v.PutQuota(ns, newQuota("q", usage.LimitsMemory, hard[ns]))
			},
			"place": func(t *rapid.T) {
				var pods []Pod
				for range rapid.IntRange(1, 6).Draw(t, "pods") {
					ns := rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "namespace")
					next++
					pods = append(pods, quotaPod(ns, fmt.Sprint(next), int64(rapid.IntRange(1, 9).Draw(t, "memory"))))
				}
				before := map[string]int64{"a": sum("a"), "b": sum("b")}
				choices := Choose(v, pods)
				for i, c := range choices {
					if c.Refused == nil {
						pods[i].Node = c.Node
						running[pods[i].Key] = pods[i]
					}
				}
				for i, c := range choices {
					ns := pods[i].Labels.Namespace
					limit, bounded := hard[ns]
					takes := pods[i].Shape.Takes.Amounts[usage.LimitsMemory]
					if c.Refused != nil && (!bounded || sum(ns)+takes <= limit) {
						t.Fatalf("%s was refused although only %d of %d are used", pods[i].Key, sum(ns), limit)
					}
					if bounded && sum(ns) > max(limit, before[ns]) {
						t.Fatalf("usage is %d, want at most the limit of %d in namespace %s", sum(ns), limit, ns)
					}
				}
				for _, p := range pods {
					if _, placed := running[p.Key]; placed {
						v.PutPod(running[p.Key])
					}
				}
			},
			"remove": func(t *rapid.T) {
				if len(running) > 0 {
					key := rapid.SampledFrom(sortedKeys(running)).Draw(t, "pod")
					v.RemovePod(key)
					delete(running, key)
				}
			},
			"": func(t *rapid.T) {
				for ns := range hard {
					if got := v.Used(ns, "q")[usage.LimitsMemory]; got != sum(ns) {
						t.Fatalf("usage is %d in %s, but its Pods use %d", got, ns, sum(ns))
					}
				}
			},
		})
	})
}
