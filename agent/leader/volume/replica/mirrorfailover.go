package replica

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

// A mirrored volume fails over as soon as its primary is lost. The leader waits for nothing: the
// new primary rejects the old one, and waits until the old Pods' lease has expired.

// awayDelay is how long the Pods of a mirrored volume keep running on a host whose agent is gone.
const awayDelay = 30 * time.Second

// primaryProblem returns why a mirrored volume needs another primary, or "".
func (p *pass) primaryProblem(v *volume) string {
	owner := p.cached(v.owner())
	report, _ := p.mirrorReport(v, v.state.Mirror.Member(v.state.Mirror.Primary))
	switch disk := p.stuckDisk(v); {
	case owner == nil || owner.Lost():
		return "node " + v.owner() + " is lost"
	case owner.Away() && time.Since(owner.Since) >= awayDelay:
		return "the agent on node " + v.owner() + " is unreachable"
	case owner.Away():
		p.after(awayDelay - time.Since(owner.Since))
	case report.Failed:
		return "the copy on node " + v.owner() + " has failed: " + report.Problem
	case unusable(report):
		return "node " + v.owner() + " no longer has the data"
	case disk != "":
		return "the disk of node " + v.owner() + " " + disk
	}
	return ""
}

// failoverMirrored fails a mirrored volume over, together with its group.
func (p *pass) failoverMirrored(v *volume) error {
	if !v.own.Mirrored || !p.confirmed(v) {
		return nil
	}
	cause := p.primaryProblem(v)
	if report, ok := p.mirrorReport(v, v.state.Mirror.Member(v.state.Mirror.Primary)); ok && !report.Failed && unusable(report) != v.state.Missing() {
		v.state.MissingSince = (time.Time{})
		if unusable(report) {
			v.state.MissingSince = p.now.UTC().Truncate(time.Second)
		}
	}
	if cause == "" {
		delete(p.lastWarning, v.id())
		return nil
	}
	g := p.mirroredGroup(v)
	if len(g.directories()) > 0 {
		return nil // the group follows the rules for directories
	}
	plan := p.plan(g)
	if plan.to == "" {
		text := cause + ", and the volume cannot fail over: " + plan.problem
		if !v.replicated() {
			text = cause + ", and no other copy has all writes; bring back node " + v.owner()
			if len(v.Copies) > 0 {
				text += ", or " + forceCommand(v)
			}
		}
		p.warnOnce(v, "FailoverImpossible", text)
		p.after(placementRetryInterval)
		return nil
	}
	localPods := g.localPods()
	p.promote(g, plan, cause)
	p.dropPods(g, localPods)
	return nil
}

// mirroredGroup returns the volumes that fail over with the mirrored volume v.
func (p *pass) mirroredGroup(v *volume) *group {
	if v.Claim == nil {
		return &group{volumes: []*volume{v}}
	}
	return p.failingOver(p.moveGroup(v), v, func(other *volume) bool { return other.own.Mirrored && other.replicated() })
}

// intact reports whether a copy has a file system that can be used, although it may lack writes.
func intact(c storage.MirrorCopy) bool { return !c.Blank && !c.Partial && !c.Failed }

// promoteMirror makes the copy on a node the primary. The copy must be in sync, or have been
// admitted by admitStale.
func (p *pass) promoteMirror(v *volume, to, cause string) {
	s := v.state.Mirror
	s.Failover = &storage.MirrorFailover{From: v.owner(), To: to, Cause: cause, At: p.now.UTC().Truncate(time.Millisecond)}
	text := "failed over from " + v.owner() + " to " + to + " because " + cause + "; "
	r, ok := s.Promote(s.On(to).Image)
	if ok && p.confirmed(v) {
		text += "no acknowledged write was lost"
	} else {
		text += p.describeStale(v, to)
		s.Failover.Forced = true
		s.Failover.LostAfter = s.StaleSince[to]
		r = s.Force(s.On(to).Image, p.UID)
		r.Generation = max(r.Generation, p.generation())
	}
	p.setPrimary(v, r)
	p.event(v, corev1.EventTypeWarning, "FailedOver", text)
}

// admitStale lets a failover use the copies of mirrored volumes that may lack writes, if their file
// systems are intact. It reports whether there are any.
func (p *pass) admitStale(g *group) (admitted bool) {
	for _, v := range g.volumes {
		if !v.own.Mirrored {
			continue
		}
		if r, _ := p.newestRecord(v.id()); !p.confirmed(v) && r.Revision > 0 && (v.state.Mirror == nil || r.After(v.state.Mirror.Record)) {
			v.state.Mirror = &storage.MirrorState{Record: r}
		}
		if v.state.Mirror == nil {
			continue
		}
		for _, m := range v.state.Mirror.Members {
			report, ok := p.mirrorReport(v, m)
			if !ok || !intact(report) || m.Node == v.owner() && p.confirmed(v) {
				continue
			}
			v.addReplica(m.Node)
			if c := storage.ReplicaOn(v.Copies, m.Node); c.At.IsZero() {
				c.At = p.now
				admitted = true
				if since, known := v.state.Mirror.StaleSince[m.Node]; known {
					c.At = since
				}
			}
		}
	}
	return admitted
}

// describeStale describes the writes that a mirrored volume loses if a node's copy takes over.
func (p *pass) describeStale(v *volume, node string) string {
	if since, known := v.state.Mirror.StaleSince[node]; known && p.confirmed(v) {
		return "writes after " + since.UTC().Format("2006-01-02 15:04:05") + " UTC are lost"
	}
	return "an unknown number of writes may be lost"
}

// forceMirrored fails a group over to copies that are out of date, on a user's request. It returns
// false if there are none.
func (p *pass) forceMirrored(g *group, v *volume, consent Consent) (summary string, possible bool, err error) {
	if !p.admitStale(g) {
		return "", false, nil
	}
	plan := p.plan(g)
	if plan.to == "" {
		return "", false, nil
	}
	for _, member := range g.volumes {
		if member.own.Mirrored && (!p.confirmed(member) || !member.state.Mirror.On(plan.to).InSync) {
			summary += fmt.Sprintf("the copy of %s on node %s may be out of date: %s; ", member.claimName(), plan.to, p.describeStale(member, plan.to))
		}
	}
	if consent != Force {
		return "", true, refuse("bring back node "+v.owner()+", or "+forceCommand(v), "%sa failover needs --force", summary)
	}
	localPods := g.localPods()
	p.promote(g, plan, "a user forced it")
	p.dropPods(g, localPods)
	return summary + g.names() + " failed over to node " + plan.to, true, nil
}

func forceCommand(v *volume) string {
	return fmt.Sprintf(`run "skein volume failover %s -n %s --node-is-off --force" to continue with older data`, v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
}
