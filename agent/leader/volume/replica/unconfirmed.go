package replica

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// After a recovery, a mirrored volume waits until confirmMirror has the reports of all copies that
// are in sync. If one of those nodes never returns, only a forced failover ends the wait.

// recordUnconfirmed records what an unconfirmed volume waits for, and what a forced failover would
// do.
func (p *pass) recordUnconfirmed(v *volume) error {
	v.state.Unconfirmed = nil
	nodes := p.awaitedNodes(v)
	if v.claim == nil || len(nodes) == 0 {
		return nil
	}
	v.state.Unconfirmed = &storage.UnconfirmedMirror{Nodes: nodes}

	expectsReports := slices.ContainsFunc(nodes, p.isReady) || !p.allMirrorsReported()
	if expectsReports && !p.reportsOverdue() {
		p.requeueAfter(recoverRetryInterval)
		return nil
	}

	if plan := p.previewForcedFailover(v); plan.possible() {
		v.state.Unconfirmed.To = plan.to
	} else {
		v.state.Unconfirmed.Problem = cmp.Or(plan.problem, "no running node has a usable copy")
	}
	return nil
}

// newestKnownRecord returns the newer of a volume's stored record and those that nodes have reported.
func (p *pass) newestKnownRecord(v *volume) mirrorstate.Record {
	record, _ := p.reports.newestRecord(v.id())
	if stored := v.state.Mirror; stored != nil && !record.After(stored.Record) {
		return stored.Record
	}
	return record
}

// awaitedNodes returns the nodes whose reports confirmMirror still needs for a volume.
func (p *pass) awaitedNodes(v *volume) []string {
	if !v.ownership.Mirrored || p.ctrl.confirmed(v) {
		return nil
	}
	return p.unreportedNodes(v, p.newestKnownRecord(v))
}

// unreportedNodes returns the nodes of the members that are in sync according to a record, but have
// not reported a record of their own.
func (p *pass) unreportedNodes(v *volume, record mirrorstate.Record) (nodes []string) {
	for _, member := range record.Members {
		report, _ := p.reports.member(v, member)
		if member.InSync && report.Record.Revision == 0 {
			nodes = append(nodes, member.Node)
		}
	}
	return nodes
}

// previewForcedFailover returns the plan that manualFailover would carry out with Force. It leaves
// the volumes unchanged.
func (p *pass) previewForcedFailover(v *volume) failoverPlan {
	if p.mayContinueInPlace(v) {
		return failoverPlan{to: v.owner()}
	}

	g := p.manualGroup(v, p.moveGroup(v))
	for _, member := range g.volumes {
		replicas := member.replicas
		mirror := member.state.Mirror
		defer func() {
			member.replicas = replicas
			member.state.Mirror = mirror
		}()

		member.replicas = slices.Clone(replicas)
		if mirror != nil {
			member.state.Mirror = new(*mirror)
		}
	}
	return p.planWithStaleMirrors(g)
}

// mayContinueInPlace reports whether a volume waits only for other nodes, and its owner has a copy
// that is in sync as far as the leader knows.
func (p *pass) mayContinueInPlace(v *volume) bool {
	awaited := p.awaitedNodes(v)
	if len(awaited) == 0 || slices.Contains(awaited, v.owner()) || !p.isReady(v.owner()) {
		return false
	}

	member := p.newestKnownRecord(v).On(v.owner())
	report, _ := p.reports.member(v, member)
	return member.InSync && intact(report)
}

// continueInPlace forces the unconfirmed volumes of v's group to continue on their owner. Nothing
// changes its node, so the group's other volumes need no replicas.
func (p *pass) continueInPlace(v *volume, consent Consent) (summary string, err error) {
	g := v.group.filter(p.mayContinueInPlace)
	for _, member := range g.volumes {
		p.useNewestRecord(member)
		p.admitStale(member)
	}
	return p.forceMirrored(g, v, failoverPlan{to: v.owner()}, consent)
}

// waitOrForceHint names the ways to continue a volume that only a forced failover can move on.
func (p *pass) waitOrForceHint(v *volume) string {
	nodes := p.awaitedNodes(v)
	if len(nodes) == 0 {
		nodes = []string{v.owner()}
	}

	removed := func(node string) bool { return !p.inCluster(node) }
	if slices.ContainsFunc(nodes, removed) {
		return forceHint(v)
	}
	return "bring back node " + strings.Join(nodes, " and ") + ", or " + forceHint(v)
}
