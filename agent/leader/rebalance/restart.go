package rebalance

import (
	"cmp"
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
)

// findRestart returns the handover of a Pod, and of all that share its volumes, to a node that has
// their mirrors and far fewer Pods. No replica may be left to serve, so the user must have requested
// it. Without a move, reason may say why.
func (p *planner) findRestart(pod *cache.Pod, selected map[string]bool) (_ *move, reason string) {
	pods := p.usersOfVolumes(pod)
	mirrors := p.commonMirrors(pods)
	if len(mirrors) == 0 {
		return nil, ""
	}
	if reason := p.restartObstacle(pods, selected); reason != "" {
		return nil, reason
	}

	slices.SortFunc(mirrors, p.layoutOf(pod.Owner).compare)
	for _, to := range mirrors {
		if objection := p.checkRestart(pods, to); objection != "" {
			reason = cmp.Or(reason, objection)
			continue
		}
		if !p.withVolumes {
			return nil, "it would have to restart on " + to + `, which has its mirrors; "skein rebalance --with-volumes" allows that`
		}

		var parts []move
		for _, user := range pods {
			key, _ := p.owners.WorkloadOf(user)
			parts = append(parts, move{workload: key, pod: user, to: to})
		}
		m := parts[0]
		m.claim = p.dataOf(pod).claim
		m.sharers = parts[1:]
		return &m, ""
	}
	return nil, reason
}

// commonMirrors returns the nodes on which all local volumes of the Pods have a mirror that is in sync.
func (p *planner) commonMirrors(pods []*cache.Pod) []string {
	nodes := slices.Clone(p.nodes)
	for _, pod := range pods {
		mirrors := p.dataOf(pod).mirrors
		nodes = slices.DeleteFunc(nodes, func(node string) bool { return !slices.Contains(mirrors, node) })
	}
	return nodes
}

// restartObstacle returns why Pods that share volumes may not be stopped together now, or "".
func (p *planner) restartObstacle(pods []*cache.Pod, selected map[string]bool) string {
	for _, pod := range pods {
		if !lasting(pod) || !selected[pod.Owner] {
			return "it shares a volume with pod " + pod.Key.Name + ", which this rebalance does not include"
		}
		if reason := p.handoverObstacle(pod); reason != "" {
			return reason
		}
	}
	return ""
}

// checkRestart returns why Pods that share volumes should not move to a node, or "".
func (p *planner) checkRestart(pods []*cache.Pod, to string) string {
	useless := "a move to its mirrors on " + to + " would not improve the balance"
	if !p.evensOut(pods[0].Node, to, len(pods)) {
		return useless
	}

	for _, pod := range pods {
		if p.layoutOf(pod.Owner).gain(pod.Node, to) < 0 {
			return useless
		}
		if objection, ok := p.check(pod, to, notFuller); !ok {
			return cmp.Or(objection, useless)
		}
	}
	return ""
}
