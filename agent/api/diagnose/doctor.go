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
	settleTimeout  = 2 * time.Second        // time allowed for nodes to apply the latest change
	settleInterval = 100 * time.Millisecond // time between polls during settleTimeout
)

// Doctor compares the nodes' views of the network.
func (dg *Diagnoser) Doctor(ctx context.Context) (*skeinv1.DoctorResponse, error) {
	nodes, pods, out, err := dg.inspectTargets()
	if err != nil {
		return nil, err
	}
	answers, unreachable := dg.inspectAll(ctx, nodes, pods)
	for deadline := time.Now().Add(settleTimeout); !sameNames(answers) && time.Now().Before(deadline) && sleep(ctx, settleInterval); {
		// A recent change may not have reached all nodes yet.
		answers, unreachable = dg.inspectAll(ctx, nodes, pods)
	}
	out.Findings = append(out.Findings, unreachable...)
	compareAnswers(answers, pods, out)
	out.Summary = append(out.Summary, fmt.Sprintf("%d nodes: Service table, routes, addresses and DNS names on each, and connectivity to "+
		"each node that has Pods (%d)", len(answers), len(pods)))
	ranges := dg.Cfg.Cluster.Ranges
	out.Summary = append(out.Summary, fmt.Sprintf("the Pod range %s and the Service range %s, against each node's addresses and routes", ranges.Pods(), ranges.Services()))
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

// inspectTargets returns the ready nodes and, for each, the address of a Pod that no NetworkPolicy
// isolates. Nodes that are not ready are reported in out.
func (dg *Diagnoser) inspectTargets() (nodes []string, pods map[string]string, out *skeinv1.DoctorResponse, err error) {
	out = &skeinv1.DoctorResponse{}
	pods = map[string]string{}
	store := dg.Cfg.Consensus.Store()
	for _, row := range store.List(object.KindNode, "", "") {
		n, err := object.Shared[corev1.Node](row)
		if err != nil {
			return nil, nil, nil, err
		}
		if reason := notReady(n); reason != "" {
			out.Findings = append(out.Findings, &skeinv1.Finding{Node: n.Name, Text: reason, Hint: `for details, run "skein describe node ` + n.Name + `"`})
			continue
		}
		if len(object.PodCIDRs(n)) == 0 {
			out.Findings = append(out.Findings, &skeinv1.Finding{Node: n.Name, Text: "has no Pod address range", Hint: `the leader assigns ranges; check that the cluster has a leader with "skein status"`})
		}
		if core.PodNetworkOf(n) == core.PodNetworkFallback {
			out.Notes = append(out.Notes, n.Name+" has fallen back to VXLAN, because direct routing to another node failed")
		}
		nodes = append(nodes, n.Name)
	}
	var policies []*networkingv1.NetworkPolicy
	for _, row := range store.List(object.KindNetworkPolicy, "", "") {
		policy, err := object.Shared[networkingv1.NetworkPolicy](row)
		if err != nil {
			return nil, nil, nil, err
		}
		policies = append(policies, policy)
	}
	for _, row := range store.List(object.KindPod, "", "") {
		p, err := object.Shared[corev1.Pod](row)
		if err != nil {
			return nil, nil, nil, err
		}
		isolated := slices.ContainsFunc(policies, func(n *networkingv1.NetworkPolicy) bool { return networking.LimitsIngress(n, p) })
		if !isolated && p.Status.Phase == corev1.PodRunning && p.DeletionTimestamp == nil && !p.Spec.HostNetwork && p.Status.PodIP != "" && pods[p.Spec.NodeName] == "" {
			pods[p.Spec.NodeName] = p.Status.PodIP
		}
	}
	return nodes, pods, out, nil
}

func notReady(n *corev1.Node) string {
	if c := core.NodeCondition(n, corev1.NodeReady); c.Type != "" && c.Status != corev1.ConditionTrue {
		return "not ready (" + c.Reason + "): " + c.Message
	}
	return ""
}

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// inspectAll queries all nodes in parallel and returns a finding for each that does not respond.
func (dg *Diagnoser) inspectAll(ctx context.Context, nodes []string, pods map[string]string) (answers map[string]*skeinv1.InspectResponse, unreachable []*skeinv1.Finding) {
	ctx, cancel := context.WithTimeout(ctx, backend.InspectTimeout)
	defer cancel()
	var mu sync.Mutex
	var calls sync.WaitGroup
	answers = map[string]*skeinv1.InspectResponse{}
	for _, name := range nodes {
		calls.Go(func() {
			req := &skeinv1.InspectRequest{Pods: maps.Clone(pods)}
			delete(req.GetPods(), name)
			var answer *skeinv1.InspectResponse
			var err error
			if name == dg.Cfg.Name {
				answer, err = dg.Inspect(ctx, req)
			} else {
				answer, err = dg.Cfg.Peers.Client(name).Inspect(ctx, req)
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				unreachable = append(unreachable, &skeinv1.Finding{Node: name, Text: "the agent is not responding: " + err.Error(), Hint: "check the agent's log, and check that port 7373 is open for TCP and UDP"})
				return
			}
			answers[name] = answer
		})
	}
	calls.Wait()
	return answers, unreachable
}

// sameNames reports whether all nodes have the same DNS names.
func sameNames(answers map[string]*skeinv1.InspectResponse) bool {
	first := ""
	for _, s := range answers {
		if first != "" && s.GetNames() != first {
			return false
		}
		first = s.GetNames()
	}
	return true
}

// compareAnswers adds a finding to out for each problem in the nodes' answers.
func compareAnswers(answers map[string]*skeinv1.InspectResponse, pods map[string]string, out *skeinv1.DoctorResponse) {
	counts := map[string]int{}
	var newest uint64
	for _, s := range answers {
		counts[s.GetNames()]++
		newest = max(newest, s.GetIndex())
	}
	common := ""
	for names, n := range counts {
		if n > counts[common] || n == counts[common] && names < common {
			common = names
		}
	}
	for _, name := range slices.Sorted(maps.Keys(answers)) {
		s := answers[name]
		report := func(hint, text string, args ...any) {
			out.Findings = append(out.Findings, &skeinv1.Finding{Node: name, Text: fmt.Sprintf(text, args...), Hint: hint})
		}
		out.Findings = append(out.Findings, selfTestFindings(name, answers)...)
		for _, problem := range s.GetWrong() {
			hint := "the agent repairs this within seconds; if the problem persists, another program such as a " +
				"firewall service or a second agent keeps changing the network configuration"
			if strings.Contains(problem, "--encrypt-pods") {
				hint = "Pod traffic must be encrypted on all nodes or on none; start all agents with the same flags"
			}
			report(hint, "%s", problem)
		}
		if s.GetNames() != common {
			report(`the node is lagging or disconnected from the leader; run "skein status" to check it`, "its Services or endpoints differ from those of most nodes (%d Services; Raft index %d, latest %d)", s.GetServices(), s.GetIndex(), newest)
		}
		for _, peer := range slices.Sorted(maps.Keys(s.GetUnreached())) {
			report(unreachedHint(name, peer, answers), "cannot reach Pod %s on %s (%s): %s", pods[peer], peer, s.GetPaths()[peer], s.GetUnreached()[peer])
		}
	}
}
