package scheduling

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/agent/scheduling/usage"
	"github.com/skein-dev/skein/internal/testtier"
)

func quotaOf(name string, r usage.Resource, hard int64) usage.Quota {
	return usage.Quota{Name: name, Bounds: []usage.Bound{{Resource: r, Hard: hard}}}
}

func quotaPod(namespace, name string, memory int64) Pod {
	takes := &usage.Pod{Takes: usage.Amounts{usage.Pods: 1, usage.LimitsMemory: memory}}
	return Pod{Key: namespace + "/" + name, Shape: &Shape{Takes: takes}, Labels: &Labels{Namespace: namespace}}
}

func TestQuotaKeepsPodsWaitingWithItsReason(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", Pods: 100, Ready: true})
	v.PutQuota("shop", quotaOf("team", usage.Pods, 3))
	pods := []Pod{quotaPod("shop", "a", 0), quotaPod("other", "x", 0), quotaPod("shop", "b", 0), quotaPod("shop", "c", 0), quotaPod("shop", "d", 0), quotaPod("other", "y", 0)}
	refused := 0
	for i, c := range Choose(v, pods) { // one class, of two namespaces
		if c.Refused == nil {
			pods[i].Node = c.Node
			v.PutPod(pods[i])
			continue
		}
		refused++
		if got, want := c.Refused.String(), `its namespace shop has used up quota "team": 3 of 3 Pods`; got != want || !c.Refused.Has(OverQuota) {
			t.Errorf("refused as %q, want %q", got, want)
		}
	}
	if refused != 1 || v.Used("shop", "team")[usage.Pods] != 3 {
		t.Errorf("%d Pods wait, and %d count", refused, v.Used("shop", "team")[usage.Pods])
	}
	next := quotaPod("shop", "e", 0)
	v.Without([]string{"shop/a"}, func() {
		if r := v.Refuse(next); r != nil {
			t.Errorf("without an old Pod it is refused: %s", r)
		}
	})
	if v.Refuse(next) == nil {
		t.Error("a fourth Pod fits")
	}
	gained := v.Gained()
	v.RemoveQuota("shop", "team")
	if v.Refuse(next) != nil || v.Gained() == gained {
		t.Error("a Pod still waits for a quota that is gone")
	}
}

func TestPodsThatLeaveTheirNodeAreReplacedUnderAFullQuota(t *testing.T) {
	v := NewView()
	v.PutNode(Node{Name: "n1", Pods: 100, Ready: true})
	v.PutQuota("shop", quotaOf("team", usage.Pods, 1))
	old := quotaPod("shop", "a", 0)
	old.Node = "n1"
	v.PutPod(old)
	next := quotaPod("shop", "b", 0)
	if v.Refuse(next) == nil {
		t.Fatal("the quota allows a second Pod")
	}
	next.Instead = true
	if r := v.Refuse(next); r != nil {
		t.Errorf("the old Pod is to leave its node, and its replacement waits: %s", r)
	}
	old.Leaving, next.Instead = true, false
	v.PutPod(old)
	if r := v.Refuse(next); r != nil {
		t.Errorf("the old Pod is being stopped, and its replacement waits: %s", r)
	}
}

// Whatever comes and goes, no quota is exceeded, what counts is what is there, and no Pod waits for
// a quota that has room for it.
func TestQuotasAreNeitherExceededNorDrift(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		v := NewView()
		v.PutNode(Node{Name: "n1", Pods: 1000, Ready: true})
		hard := map[string]int64{}
		there := map[string]Pod{}
		sum := func(namespace string) (n int64) {
			for _, p := range there {
				if p.Labels.Namespace == namespace {
					n += p.Shape.Takes.Takes[usage.LimitsMemory]
				}
			}
			return n
		}
		next := 0
		t.Repeat(map[string]func(*rapid.T){
			"quota": func(t *rapid.T) {
				ns := rapid.SampledFrom([]string{"a", "b"}).Draw(t, "namespace")
				hard[ns] = int64(rapid.IntRange(0, 40).Draw(t, "hard"))
				v.PutQuota(ns, quotaOf("q", usage.LimitsMemory, hard[ns]))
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
						there[pods[i].Key] = pods[i]
					}
				}
				for i, c := range choices {
					ns := pods[i].Labels.Namespace
					most, bounded := hard[ns]
					takes := pods[i].Shape.Takes.Takes[usage.LimitsMemory]
					if c.Refused != nil && (!bounded || sum(ns)+takes <= most) {
						t.Fatalf("%s waits, though %d of %d are taken", pods[i].Key, sum(ns), most)
					}
					if bounded && sum(ns) > max(most, before[ns]) {
						t.Fatalf("%d of %d are taken in %s", sum(ns), most, ns)
					}
				}
				for _, p := range pods {
					if _, placed := there[p.Key]; placed {
						v.PutPod(there[p.Key])
					}
				}
			},
			"remove": func(t *rapid.T) {
				if len(there) > 0 {
					key := rapid.SampledFrom(sortedKeys(there)).Draw(t, "pod")
					v.RemovePod(key)
					delete(there, key)
				}
			},
			"": func(t *rapid.T) {
				for ns := range hard {
					if got := v.Used(ns, "q")[usage.LimitsMemory]; got != sum(ns) {
						t.Fatalf("%d count in %s, and Pods take %d", got, ns, sum(ns))
					}
				}
			},
		})
	})
}
