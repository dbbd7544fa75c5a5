package diagnose

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/consensus/state"
)

func TestProblemsPointToRootCause(t *testing.T) {
	t.Parallel()
	web := state.Key{Kind: "Deployment", Namespace: "shop", Name: "web"}
	o := &Overview{Problems: []Problem{
		objectProblem(web, "unavailable", "a").causedBy(nodeDownID("n2"), nodeDownID("n3")),
		objectProblem(web, "unavailable", "b"),
		nodeProblem("n3", "down", "c"),
		nodeProblem("n1", "router", "d").causedBy(nodeDownID("n1")),
	}}
	o.finish()
	var got [][3]string
	for _, p := range o.Problems {
		got = append(got, [3]string{p.ID, p.Cause, p.Remedy})
	}
	want := [][3]string{
		{"shop/deployment/web:unavailable", "node/n3:down", "skein explain deployment/web -n shop"},
		{"shop/deployment/web:unavailable#2", "node/n3:down", "skein explain deployment/web -n shop"},
		{"node/n3:down", "", "skein explain node/n3"},
		{"node/n1:router", "", "skein explain node/n1"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("IDs, causes and remedies (-want +got):\n%s", diff)
	}
}
