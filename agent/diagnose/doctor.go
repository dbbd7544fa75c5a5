package diagnose

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	settleTimeout = 2 * time.Second        // for nodes that have not taken in the last change
	settlePause   = 100 * time.Millisecond // between two looks meanwhile
)

// Doctor compares what the nodes believe of the network.
func (dg *Diagnoser) Doctor(ctx context.Context) (*skeinv1.DoctorResponse, error) {
	nodes, pods, out, err := dg.inspectTargets()
	if err != nil {
		return nil, err
	}
	said, silent := dg.inspectAll(ctx, nodes, pods)
	for end := time.Now().Add(settleTimeout); !sameNames(said) && time.Now().Before(end) && pause(ctx, settlePause); {
		// Something has changed just now: nodes hear of it one after the other.
		said, silent = dg.inspectAll(ctx, nodes, pods)
	}
	out.Findings = append(out.Findings, silent...)
	compareAnswers(said, pods, out)
	out.Summary = append(out.Summary, fmt.Sprintf("%d nodes: the table of Services, routes, addresses and names of each, and a packet from each to each that has Pods (%d)", len(said), len(pods)))
	slices.SortStableFunc(out.Findings, func(a, b *skeinv1.Finding) int {
		switch {
		case a.GetNode() < b.GetNode():
			return -1
		case a.GetNode() > b.GetNode():
			return 1
		}
		return 0
	})
	return out, nil
}

// inspectTargets lists the nodes that are there, and of each the address of a Pod that no
// NetworkPolicy keeps to itself. Those that are not there are told.
func (dg *Diagnoser) inspectTargets() (nodes []string, pods map[string]string, out *skeinv1.DoctorResponse, err error) {
	out, pods = &skeinv1.DoctorResponse{}, map[string]string{}
	store := dg.Cfg.Consensus.Store()
	for _, row := range store.List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, nil, nil, err
		}
		if why := notReady(n); why != "" {
			out.Findings = append(out.Findings, &skeinv1.Finding{Node: n.Name, Text: why, Hint: "\"skein describe node " + n.Name + "\" tells since when and why"})
			continue
		}
		if len(object.PodCIDRs(n)) == 0 {
			out.Findings = append(out.Findings, &skeinv1.Finding{Node: n.Name, Text: "it has no addresses for Pods", Hint: "without a leader nobody gives it any: \"skein status\""})
		}
		if core.PodNetworkOf(n) == core.PodNetworkFallback {
			out.Notes = append(out.Notes, n.Name+" has fallen back to VXLAN, because direct routing to another node failed")
		}
		nodes = append(nodes, n.Name)
	}
	var policies []*networkingv1.NetworkPolicy
	for _, row := range store.List(object.KindNetworkPolicy, "", "") {
		policy, err := object.Decode[networkingv1.NetworkPolicy](row)
		if err != nil {
			return nil, nil, nil, err
		}
		policies = append(policies, policy)
	}
	for _, row := range store.List(object.KindPod, "", "") {
		p, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, nil, nil, err
		}
		limited := slices.ContainsFunc(policies, func(n *networkingv1.NetworkPolicy) bool { return networking.LimitsIngress(n, p) })
		if !limited && p.Status.Phase == corev1.PodRunning && p.DeletionTimestamp == nil && !p.Spec.HostNetwork && p.Status.PodIP != "" && pods[p.Spec.NodeName] == "" {
			pods[p.Spec.NodeName] = p.Status.PodIP
		}
	}
	return nodes, pods, out, nil
}

func notReady(n *corev1.Node) string {
	if c := core.NodeCondition(n, corev1.NodeReady); c.Type != "" && c.Status != corev1.ConditionTrue {
		return "it is not ready (" + c.Reason + "): " + c.Message
	}
	return ""
}

// pause waits, and tells whether ctx goes on.
func pause(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// inspectAll asks all nodes at the same time. Who does not answer is told.
func (dg *Diagnoser) inspectAll(ctx context.Context, nodes []string, pods map[string]string) (said map[string]*skeinv1.InspectResponse, silent []*skeinv1.Finding) {
	ctx, cancel := context.WithTimeout(ctx, backend.InspectTimeout)
	defer cancel()
	var mu sync.Mutex
	var calls sync.WaitGroup
	said = map[string]*skeinv1.InspectResponse{}
	for _, name := range nodes {
		calls.Go(func() {
			ask := &skeinv1.InspectRequest{Pods: maps.Clone(pods)}
			delete(ask.GetPods(), name)
			var answer *skeinv1.InspectResponse
			var err error
			if name == dg.Cfg.Name {
				answer, err = dg.Inspect(ctx, ask)
			} else {
				answer, err = dg.Cfg.Peers.Client(name).Inspect(ctx, ask)
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				silent = append(silent, &skeinv1.Finding{Node: name, Text: "its agent does not answer: " + err.Error(), Hint: "look at its log, and whether port 7373 is open, TCP and UDP"})
				return
			}
			said[name] = answer
		})
	}
	calls.Wait()
	return said, silent
}

// sameNames tells whether all have the same names.
func sameNames(said map[string]*skeinv1.InspectResponse) bool {
	first := ""
	for _, s := range said {
		if first != "" && s.GetNames() != first {
			return false
		}
		first = s.GetNames()
	}
	return true
}

// compareAnswers says in words what is wrong.
func compareAnswers(said map[string]*skeinv1.InspectResponse, pods map[string]string, out *skeinv1.DoctorResponse) {
	most, newest := map[string]int{}, uint64(0)
	for _, s := range said {
		most[s.GetNames()]++
		newest = max(newest, s.GetIndex())
	}
	common := ""
	for names, n := range most {
		if n > most[common] || n == most[common] && names < common {
			common = names
		}
	}
	for _, name := range slices.Sorted(maps.Keys(said)) {
		s := said[name]
		tell := func(hint, text string, args ...any) {
			out.Findings = append(out.Findings, &skeinv1.Finding{Node: name, Text: fmt.Sprintf(text, args...), Hint: hint})
		}
		out.Findings = append(out.Findings, selfTestFindings(name, said)...)
		for _, wrong := range s.GetWrong() {
			hint := "the agent mends this by itself within seconds; if it stays, somebody else changes it again and again: a firewall's service, or another agent"
			if strings.Contains(wrong, "--encrypt-pods") {
				hint = "all machines of a cluster encrypt what Pods send, or none does: start their agents with the same flags"
			}
			tell(hint, "%s", wrong)
		}
		if s.GetNames() != common {
			tell("its stream lags, or it is cut off from the leader: \"skein status\"", "it knows other Services or endpoints than most (%d Services, up to index %d of %d)", s.GetServices(), s.GetIndex(), newest)
		}
		for _, peer := range slices.Sorted(maps.Keys(s.GetUnreached())) {
			tell(unreachedHint(name, peer, said), "it does not reach the Pod %s on %s (%s): %s", pods[peer], peer, s.GetPaths()[peer], s.GetUnreached()[peer])
		}
	}
}
