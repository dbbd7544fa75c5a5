package scheduling

import (
	"testing"

	"github.com/skein-dev/skein/agent/scheduling/usage"
)

func TestExplainNamesThePodsThatAntiAffinityIsAbout(t *testing.T) {
	apart := func(from string) *Shape {
		return &Shape{Rules: NewRules(Rules{Apart: []Neighbourhood{withApp(host, from)}})}
	}
	for want, shapes := range map[string]struct{ db, web *Shape }{
		"by their podAntiAffinity, pod/db-n1 on n1 must not be on the same node as Pods with app=web":  {apart("web"), &Shape{}},
		"by its podAntiAffinity, it must not be on the same node as Pods with app=db: pod/db-n1 on n1": {&Shape{}, apart("db")},
	} {
		v := view(machine("n1"), machine("n2", cordoned))
		for _, node := range []string{"n1", "n2"} { // it could not go to n2 anyway
			v.PutPod(Pod{Key: "default/db-" + node, Shape: shapes.db, Labels: app("db"), Node: node})
		}
		v.PutPod(Pod{Key: "default/other", Shape: &Shape{}, Labels: app("other"), Node: "n1"})
		r := v.Explain(Pod{Key: "default/web", Shape: shapes.web, Labels: app("web")})
		if got := r.Reasons[len(r.Reasons)-1].Detail; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestTheSmallestChangeOfAMisspeltLabelIsToSpellItRight(t *testing.T) {
	const want = "no node has kubernetes.io/hostnme=n1: did you mean kubernetes.io/hostname=n1?"
	for _, s := range []*Shape{
		{Selector: map[string]string{"kubernetes.io/hostnme": "n1"}},
		{Rules: NewRules(Rules{Affinity: []Term{{Labels: []Match{is("kubernetes.io/hostnme", "n1")}}}})},
	} {
		if got := view(machine("n1"), machine("n2")).Refuse(Pod{Shape: s}).Change; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestTheSmallestChangeUnderFullQuotasRaisesEachOfThem(t *testing.T) {
	v := view(machine("n1"))
	v.PutQuota("shop", quotaOf("count", usage.Pods, 1))
	v.PutQuota("shop", quotaOf("memory", usage.LimitsMemory, 3*gi))
	runs := quotaPod("shop", "a", 2*gi)
	runs.Node = "n1"
	v.PutPod(runs)
	const want = `raise pods of quota "count" to 2 and limits.memory of quota "memory" to 4Gi`
	if got := v.Refuse(quotaPod("shop", "b", 2*gi)).Change; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
