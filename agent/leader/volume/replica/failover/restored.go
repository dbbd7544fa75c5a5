package failover

import (
	"fmt"
	"strings"

	"github.com/skein-dev/skein/agent/leader/volume/replica/failoverplan"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
)

// A copy whose disk was restored to an earlier state reports that itself. The record may still list
// it as in sync, so only a forced failover may choose it.

// forceRestored lets the restored primaries among the candidates continue with their older data, on
// a user's request. v is one of them.
func (p *Promoter) forceRestored(candidates *model.Group, v *model.Volume, consent Consent) (summary string, err error) {
	if !p.View.IsReady(v.Owner()) {
		return "", refuse.Errorf("bring back node "+v.Owner(), "%s cannot fail over: no usable copy is on a running node", v.ClaimName())
	}

	g := candidates.Filter(p.View.PrimaryRestored)
	for _, member := range g.Volumes {
		if report, _ := p.View.Reports.Primary(member); !model.Intact(report) {
			return "", refuse.Errorf(p.recoveryHint(g, member), "%s cannot fail over: %s, in which the copy was incomplete",
				member.ClaimName(), model.RestoredCause(v.Owner()))
		}
	}

	loss := fmt.Sprintf("%s: an unknown number of writes to %s may be lost", model.RestoredCause(v.Owner()), g.Names())
	if consent != Force {
		hint := refuse.ForceHint(v)
		if current := p.currentMirrorNodes(v); len(current) > 0 {
			hint = "node " + strings.Join(current, " or ") + " has all writes; bring it back, or " + hint
		}
		return "", refuse.Errorf(hint, "%s; continuing with that data needs --force", loss)
	}

	p.Reverts.ReturnToResyncSnapshots(g, v.Owner())
	p.promoteAndDropPods(g, failoverplan.Plan{To: v.Owner()}, "a user chose the restored copy")
	return loss + "; the Pods continue on node " + v.Owner(), nil
}

// currentMirrorNodes returns the nodes of the cluster whose mirrors of a volume have all writes.
func (p *Promoter) currentMirrorNodes(v *model.Volume) (nodes []string) {
	for _, member := range v.State.Mirror.Members {
		report, _ := p.View.Reports.Member(v, member)
		if member.InSync && !model.Unusable(report) && p.View.InCluster(member.Node) {
			nodes = append(nodes, member.Node)
		}
	}
	return nodes
}
