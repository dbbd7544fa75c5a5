package diagnose

import (
	"strings"
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestCompareAnswers(t *testing.T) {
	t.Parallel()
	healthy := func() *skeinv1.InspectResponse { return &skeinv1.InspectResponse{Index: 9, Names: "a", Services: 2} }
	tests := map[string]struct {
		mutate func(map[string]*skeinv1.InspectResponse)
		want   string // "node: text", or empty for no findings
	}{
		"healthy": {func(map[string]*skeinv1.InspectResponse) {}, ""},
		"different names": {func(s map[string]*skeinv1.InspectResponse) {
			s["n2"].Names = "b"
			s["n2"].Index = 5
		}, "n2: its Services or endpoints differ from those of most nodes (2 Services; Raft index 5, latest 9)"},
		"kernel state differs": {func(s map[string]*skeinv1.InspectResponse) { s["n3"].Wrong = []string{"route 10.64.1.0/24 is missing"} }, "n3: route 10.64.1.0/24 is missing"},
		"a firewall explains the failures of peers": {func(s map[string]*skeinv1.InspectResponse) {
			s["n1"].Problems = []*skeinv1.NetworkProblem{{Reason: "PeerUnreachable", Text: "n2 is unreachable", Peers: []string{"n2"}}}
			s["n2"].Problems = []*skeinv1.NetworkProblem{{Reason: "ForwardingBlocked", Text: "ufw blocks", Hint: "ufw route allow"}}
		}, "n2: ufw blocks"},
		"unreachable peer": {func(s map[string]*skeinv1.InspectResponse) {
			s["n1"].Paths = map[string]string{"n2": "vxlan"}
			s["n1"].Unreached = map[string]string{"n2": "no answer"}
		}, "n1: cannot reach Pod 10.64.1.1 on n2 (vxlan): no answer"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			answers := map[string]*skeinv1.InspectResponse{"n1": healthy(), "n2": healthy(), "n3": healthy()}
			tt.mutate(answers)
			out := &skeinv1.DoctorResponse{}
			compareAnswers(answers, map[string]string{"n2": "10.64.1.1"}, out)
			var got []string
			for _, f := range out.GetFindings() {
				got = append(got, f.GetNode()+": "+f.GetText())
				if f.GetHint() == "" {
					t.Errorf("finding %q has no hint", f.GetText())
				}
			}
			if strings.Join(got, "\n") != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
