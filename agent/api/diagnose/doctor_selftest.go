package diagnose

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// blocksProbes reports whether a node's self-test found that it drops all Pod traffic.
func blocksProbes(answer *skeinv1.InspectResponse) bool {
	return slices.ContainsFunc(answer.GetProblems(), func(p *skeinv1.NetworkProblem) bool { return core.BlocksProbes(p.GetReason()) })
}

// selfTestFindings returns the problems that a node's self-test found. It omits a problem if all
// the peers involved drop Pod traffic, because their own findings explain it.
func selfTestFindings(node string, answers map[string]*skeinv1.InspectResponse) []*skeinv1.Finding {
	var out []*skeinv1.Finding
	for _, p := range answers[node].GetProblems() {
		unexplained := slices.ContainsFunc(p.GetPeers(), func(peer string) bool { return !blocksProbes(answers[peer]) })
		if len(p.GetPeers()) == 0 || unexplained {
			out = append(out, &skeinv1.Finding{Node: node, Text: p.GetText(), Hint: p.GetHint()})
		}
	}
	return out
}

// unreachedHint returns the advice for a node that gets no answer from a Pod on peer.
func unreachedHint(node, peer string, answers map[string]*skeinv1.InspectResponse) string {
	involvesPeer := func(p *skeinv1.NetworkProblem) bool { return slices.Contains(p.GetPeers(), peer) }
	blocksClients := func(p *skeinv1.NetworkProblem) bool { return p.GetReason() == core.ReasonClientsBlocked }
	switch path := answers[node].GetPaths()[peer]; {
	case blocksProbes(answers[peer]), slices.ContainsFunc(answers[peer].GetProblems(), blocksClients):
		return "fix the problem reported for " + peer + " first"
	case slices.ContainsFunc(answers[node].GetProblems(), involvesPeer):
		return "fix the problem reported for " + node + " first"
	case path == "wireguard":
		return "check that UDP port 51820 is open between the nodes"
	case path == "direct":
		return "if the network drops packets with Pod addresses, upgrade both nodes or start their agents with --pod-network tunnel"
	}
	return "check that UDP port 4789 is open between the nodes"
}

// awaitsSelfTest reports whether a node runs the self-test, but has no verdict yet. A failure takes
// several seconds to be confirmed.
func awaitsSelfTest(node *corev1.Node) bool {
	return core.PodNetworkOf(node) != "" && core.NodeCondition(node, corev1.NodeNetworkUnavailable).Status == ""
}
