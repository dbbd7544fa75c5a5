package failover

import (
	"cmp"
	"slices"

	"github.com/skein-dev/skein/agent/leader/volume/replica/failoverplan"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object/storage"
)

// After a recovery, a mirrored volume waits until ConfirmMirror has the reports of all copies that
// are in sync. If one of those nodes never returns, only a forced failover ends the wait.

// RecordUnconfirmed records what an unconfirmed volume waits for, and what a forced failover would
// do.
func (p *Promoter) RecordUnconfirmed(v *model.Volume) error {
	v.State.Unconfirmed = nil
	nodes := p.Records.AwaitedNodes(v)
	if v.Claim == nil || len(nodes) == 0 {
		return nil
	}
	v.State.Unconfirmed = &storage.UnconfirmedMirror{Nodes: nodes}

	expectsReports := slices.ContainsFunc(nodes, p.View.IsReady) || !p.View.AllMirrorsReported()
	if expectsReports && !p.View.Reports.Overdue() {
		p.Txn.RequeueAfter(reports.PollInterval)
		return nil
	}

	if plan := p.previewForcedFailover(v); plan.Possible() {
		v.State.Unconfirmed.To = plan.To
	} else {
		v.State.Unconfirmed.Problem = cmp.Or(plan.Problem, "no running node has a usable copy")
	}
	return nil
}

// previewForcedFailover returns the plan that Request would carry out with Force. It leaves
// the volumes unchanged.
func (p *Promoter) previewForcedFailover(v *model.Volume) failoverplan.Plan {
	if p.mayContinueInPlace(v) {
		return failoverplan.Plan{To: v.Owner()}
	}

	g := p.manualGroup(v, p.View.MoveGroup(v))
	for _, member := range g.Volumes {
		replicas := member.Replicas
		mirror := member.State.Mirror
		defer func() {
			member.Replicas = replicas
			member.State.Mirror = mirror
		}()

		member.Replicas = slices.Clone(replicas)
		if mirror != nil {
			member.State.Mirror = new(*mirror)
		}
	}
	return p.planWithStaleMirrors(g)
}

// mayContinueInPlace reports whether a volume waits only for other nodes, and its owner has a copy
// that is in sync as far as the leader knows.
func (p *Promoter) mayContinueInPlace(v *model.Volume) bool {
	awaited := p.Records.AwaitedNodes(v)
	if len(awaited) == 0 || slices.Contains(awaited, v.Owner()) || !p.View.IsReady(v.Owner()) {
		return false
	}

	member := p.Records.NewestKnownRecord(v).On(v.Owner())
	report, _ := p.View.Reports.Member(v, member)
	return member.InSync && model.Intact(report)
}

// continueInPlace forces the unconfirmed volumes of v's group to continue on their owner. Nothing
// changes its node, so the group's other volumes need no replicas.
func (p *Promoter) continueInPlace(v *model.Volume, consent Consent) (summary string, err error) {
	g := v.Group.Filter(p.mayContinueInPlace)
	for _, member := range g.Volumes {
		p.useNewestRecord(member)
		p.admitStale(member)
	}
	return p.forceMirrored(g, v, failoverplan.Plan{To: v.Owner()}, consent)
}
