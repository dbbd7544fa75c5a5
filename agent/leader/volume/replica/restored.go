package replica

import (
	"fmt"
	"strings"
	"time"
)

// A copy whose disk was restored to an earlier state reports that itself. The record may still list
// it as in sync, so only a forced failover may choose it.

func restoredCause(node string) string {
	return "the disk of node " + node + " was restored to an earlier state"
}

// restoredOn reports whether the member of a mirrored volume on a node has a restored disk.
func (p *pass) restoredOn(v *volume, node string) bool {
	report, _ := p.reports.member(v, v.state.Mirror.On(node))
	return report.Restored
}

// primaryRestored reports whether v is a mirrored volume that waits because its primary has a
// restored disk. A report from an earlier epoch does not count: a user may have forced that copy.
func (p *pass) primaryRestored(v *volume) bool {
	if !v.ownership.Mirrored || !p.ctrl.confirmed(v) {
		return false
	}

	report, _ := p.reports.primary(v)
	return report.Restored && report.Record.Epoch == v.state.Mirror.Epoch
}

// staleSince returns the time after which the copy on a node lacks writes, if that is known.
func (p *pass) staleSince(v *volume, node string) (since time.Time, known bool) {
	if p.restoredOn(v, node) {
		return time.Time{}, false
	}
	since, known = v.state.Mirror.StaleSince[node]
	return since, known
}

// forceRestored lets the restored primaries among the candidates continue with their older data, on
// a user's request. v is one of them.
func (p *pass) forceRestored(candidates *group, v *volume, consent Consent) (summary string, err error) {
	if !p.isReady(v.owner()) {
		return "", refuse("bring back node "+v.owner(), "%s cannot fail over: no usable copy is on a running node", v.claimName())
	}

	g := candidates.filter(p.primaryRestored)
	for _, member := range g.volumes {
		if report, _ := p.reports.primary(member); !intact(report) {
			return "", refuse(p.recoveryHint(g, member), "%s cannot fail over: %s, in which the copy was incomplete",
				member.claimName(), restoredCause(v.owner()))
		}
	}

	loss := fmt.Sprintf("%s: an unknown number of writes to %s may be lost", restoredCause(v.owner()), g.names())
	if consent != Force {
		hint := forceHint(v)
		if current := p.currentMirrorNodes(v); len(current) > 0 {
			hint = "node " + strings.Join(current, " or ") + " has all writes; bring it back, or " + hint
		}
		return "", refuse(hint, "%s; continuing with that data needs --force", loss)
	}

	p.returnToResyncSnapshots(g, v.owner())
	p.promoteAndDropPods(g, failoverPlan{to: v.owner()}, "a user chose the restored copy")
	return loss + "; the Pods continue on node " + v.owner(), nil
}

// currentMirrorNodes returns the nodes of the cluster whose mirrors of a volume have all writes.
func (p *pass) currentMirrorNodes(v *volume) (nodes []string) {
	for _, member := range v.state.Mirror.Members {
		report, _ := p.reports.member(v, member)
		if member.InSync && !unusable(report) && p.inCluster(member.Node) {
			nodes = append(nodes, member.Node)
		}
	}
	return nodes
}
