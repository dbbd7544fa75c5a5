package lab

import "testing"

// The error from a node that was never started would hide the error from the first node.
func TestCreateTokenSkipsNodesThatWereNotStarted(t *testing.T) {
	l := &Lab{dir: t.TempDir(), state: state{Nodes: []*node{{Name: "n1"}, {Name: "n2"}}}}
	for _, n := range l.Nodes {
		(&watchAgent{token: n.Name}).serve(t, l, n)
	}
	res, err := l.createToken(t.Context(), "", &launch{node: l.Nodes[1]})
	if err != nil || res.GetToken() != "n2" {
		t.Errorf("createToken() = %q, %v; want the token of n2", res.GetToken(), err)
	}
}
