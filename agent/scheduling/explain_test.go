package scheduling

import (
	"testing"

	"github.com/skein-dev/skein/agent/scheduling/usage"
)

func TestExplainNamesConflictingPods(t *testing.T) {
	apart := func(from string) *Shape {
		return &Shape{Rules: NewRules(Rules{Apart: []AffinityTerm{withApp(host, from)}})}
	}
	for want, shapes := range map[string]struct{ db, web *Shape }{
		"the podAntiAffinity of pod/db-n1 on n1 does not allow this Pod to run on the same node as Pods with app=web": {apart("web"), &Shape{}},
		"its podAntiAffinity does not allow it to run on the same node as Pods with app=db: pod/db-n1 on n1":          {&Shape{}, apart("db")},
	} {
		v := view(newNode("n1"), newNode("n2", cordoned))
		for _, node := range []string{"n1", "n2"} { // n2 is cordoned, so its Pod must not be named
			v.PutPod(Pod{Key: "default/db-" + node, Shape: shapes.db, Labels: app("db"), Node: node})
		}
		v.PutPod(Pod{Key: "default/other", Shape: &Shape{}, Labels: app("other"), Node: "n1"})
		r := v.Explain(Pod{Key: "default/web", Shape: shapes.web, Labels: app("web")})
		if got := r.Reasons[len(r.Reasons)-1].Detail; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestChangeSuggestsSimilarLabel(t *testing.T) {
	const want = "no node has kubernetes.io/hostnme=n1: did you mean kubernetes.io/hostname=n1?"
	for _, s := range []*Shape{
		{Selector: map[string]string{"kubernetes.io/hostnme": "n1"}},
		{Rules: NewRules(Rules{Affinity: []Term{{Labels: []Match{labelIn("kubernetes.io/hostnme", "n1")}}}})},
	} {
		if got := view(newNode("n1"), newNode("n2")).Refuse(Pod{Shape: s}).Change; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestChangeRaisesEveryFullQuota(t *testing.T) {
	v := view(newNode("n1"))
	v.PutQuota("shop", newQuota("count", usage.Pods, 1))
	v.PutQuota("shop", newQuota("memory", usage.LimitsMemory, 3*gi))
	running := quotaPod("shop", "a", 2*gi)
	running.Node = "n1"
	v.PutPod(running)
	const want = `raise pods of quota "count" to 2 and limits.memory of quota "memory" to 4Gi`
	if got := v.Refuse(quotaPod("shop", "b", 2*gi)).Change; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
