package lab

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
)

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

// An agent that waits for its data disk neither exits nor listens, so only its log has the reason.
func TestCreateTokenReportsWhyTheFirstAgentHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &node{Name: "n1"}
		l := &Lab{dir: t.TempDir(), state: state{Nodes: []*node{n}}}
		if err := os.MkdirAll(filepath.Dir(l.agentLog(n)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(l.agentLog(n), []byte("starting\nwaiting for the data disk\n"), 0o600); err != nil {
			t.Fatal(err)
		}

		const want = "the agent of node n1 is not responding: waiting for the data disk"
		_, err := l.createToken(t.Context(), "", &launch{node: n})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("createToken() = %v, want %q", err, want)
		}
	})
}
