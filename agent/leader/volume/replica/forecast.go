package replica

import (
	"maps"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A Fate describes what would happen to a volume if its owner were lost.
type Fate struct {
	Claim    state.Key
	Mirrored bool
	OptedOut bool // the claim's annotation requests a directory
	Replicas int  // desired
	Unused   bool // no container has been started with it, so it has no data

	// Automatic is set if the volume fails over without a user, After the loss. Its Pods then run on
	// Destination.
	Automatic   bool
	After       time.Duration
	Destination string
	// Alternatives are the nodes that may become the destination instead, depending on timing.
	Alternatives []string
	// Problem is why a failover is impossible or needs --force. It is empty if a user can confirm one.
	Problem string

	// Copy is the node with the best other copy, or empty. CopyAt is the time of its data, which is
	// zero for a mirror that is in sync.
	Copy   string
	CopyAt time.Time
	// CopyProblem is set if Copy is empty although another node has data. It describes that copy.
	CopyProblem string
	// BackupAt is the time of the newest backup that is not known to be damaged, or zero.
	BackupAt time.Time
}

// A Forecast applies the failover rules to nodes that are not lost. It writes nothing.
type Forecast struct {
	pass    *pass
	byOwner map[string][]*volume
}

// Forecast returns a Forecast for c, which must be a controller on a snapshot of the cache that is
// never run. It uses the nodes' reports to the running controller live.
func (c *Controller) Forecast(live *Controller) (*Forecast, error) {
	live.reports.mu.Lock()
	c.reports.mirrors = maps.Clone(live.reports.mirrors) // a report replaces the inner map
	live.reports.mu.Unlock()

	p, err := c.beginPass()
	if err != nil {
		return nil, err
	}

	byOwner := map[string][]*volume{}
	for _, v := range p.volumes {
		if v.claim != nil && !core.IsEphemeralClaim(v.claim) {
			byOwner[v.owner()] = append(byOwner[v.owner()], v)
		}
	}
	return &Forecast{pass: p, byOwner: byOwner}, nil
}

// Lose returns the fates of the volumes that a node owns, given the free capacity in the snapshot.
func (f *Forecast) Lose(node string) (fates []Fate) {
	if n := f.pass.nodes[node]; n != nil {
		wasReady := n.ready
		n.ready = false
		defer func() { n.ready = wasReady }()
	}

	for _, v := range f.byOwner[node] {
		fates = append(fates, f.pass.fate(v))
	}
	return fates
}

// MirroredTo returns the Pods on other nodes whose writes wait for a mirror on node, until the
// leader records that the mirror is out of date.
func (f *Forecast) MirroredTo(node string) (pods []*cache.Pod) {
	for _, v := range f.pass.volumes {
		if v.ownership.Mirrored && v.completeReplicaOn(node) != nil {
			pods = append(pods, v.group.localPods()...)
		}
	}
	return pods
}

func (p *pass) fate(v *volume) Fate {
	g, delay, automatic := p.automaticFailover(v)
	if !automatic {
		g = p.failingOver(p.moveGroup(v), v, (*volume).replicated)
	}
	plan := p.planFailover(g)

	fate := Fate{
		Claim:    object.KeyOf(v.claim),
		Mirrored: v.ownership.Mirrored,
		OptedOut: v.claim.Annotations[storage.AnnotationMirrored] == "false",
		Replicas: storage.DesiredReplicas(v.claim),
		Unused:   v.ownership.New,
		Problem:  plan.problem,
		BackupAt: v.newestBackup(),
	}
	switch {
	case plan.mixed:
		fate.Problem = mixedProblem
	case p.wouldWaitForRoom(g, plan):
		fate.Problem = "the disk of node " + plan.to + " is full, so its writes would wait"
	case automatic && plan.possible():
		fate.Automatic = true
		fate.After = delay
		fate.Destination = plan.destination()
		fate.Alternatives = p.alternatives(g, plan)
	}
	fate.Copy, fate.CopyAt = p.bestCopy(v, plan.to)
	if fate.Copy == "" {
		fate.CopyProblem = p.copyProblem(v)
	}
	return fate
}

// alternatives returns the other destinations that a plan can have when it is carried out. The
// leader decides seconds after the failure, and the node with the copy can change in that time
// without a user's action.
func (p *pass) alternatives(g *group, plan failoverPlan) (nodes []string) {
	// The node's condition may clear. For a slow disk that is likely, because the failure ends the
	// primary's writes to it.
	if plan.onward != "" && p.schedulerRefusal(g, plan.to, "", anchorDespiteConditions) == "" {
		nodes = append(nodes, plan.to)
	}

	// Its terminating Pods may not have exited yet. The leader does not wait for them if another
	// node can run the group's Pods.
	p.term.Cache.SupposeTerminating(plan.to, func() {
		if early := p.planFailover(g); early.possible() && early.destination() != plan.destination() {
			nodes = append(nodes, early.destination())
		}
	})
	return nodes
}

// copyProblem describes a copy that bestCopy has rejected. It returns "" if no other node has data.
func (p *pass) copyProblem(v *volume) string {
	for _, replica := range v.replicas {
		var report storage.MirrorCopy
		var reported, stale bool
		if v.ownership.Mirrored {
			report, reported = p.reports.member(v, v.state.Mirror.On(replica.Node))
			_, stale = v.state.Mirror.StaleSince[replica.Node]
		}

		switch ready := p.isReady(replica.Node); {
		case report.Blank, report.Failed:
		case !ready && stale:
			return "its out-of-date copy is on " + replica.Node + ", which is down"
		case !ready && isComplete(replica):
			return "its other copy is on " + replica.Node + ", which is down"
		case stale && reported && !intact(report):
			return "its out-of-date copy on " + replica.Node + " is unusable until its resync ends"
		case stale, report.Restored:
			return "its copy on " + replica.Node + " is out of date by an unknown time"
		}
	}
	return ""
}

// newestBackup returns the time of the newest backup that is not known to be damaged, or zero.
func (v *volume) newestBackup() time.Time {
	status := &v.state.Backup
	if status.Damage == "" && status.DataTime().After(status.ClusterAt) {
		return status.DataTime()
	}
	return status.ClusterAt
}

// automaticFailover reports whether failoverMirrored or failover would act on the loss of v's
// owner, on which group, and how long after the loss.
func (p *pass) automaticFailover(v *volume) (g *group, delay time.Duration, automatic bool) {
	if v.ownership.Mirrored {
		g = p.mirroredGroup(v)
		if len(g.directories()) == 0 {
			return g, controller.ReturnWait, p.ctrl.confirmed(v)
		}
	}

	g = p.automaticGroup(v)
	delay, manual := g.failoverDelay()
	return g, delay, manual == nil
}

// bestCopy returns the copy on the preferred node, or else the newest one on a ready node. The time
// is zero for a mirror that is in sync.
func (p *pass) bestCopy(v *volume, preferred string) (best string, bestAt time.Time) {
	for _, replica := range v.replicas {
		if !p.isReady(replica.Node) {
			continue
		}
		if preferred != "" && replica.Node != preferred {
			continue
		}

		at := replica.At
		if v.ownership.Mirrored {
			if isComplete(replica) {
				return replica.Node, time.Time{}
			}
			report, reported := p.reports.member(v, v.state.Mirror.On(replica.Node))
			if reported && intact(report) {
				at, _ = p.staleSince(v, replica.Node)
			}
		}

		if at.After(bestAt) {
			best = replica.Node
			bestAt = at
		}
	}
	return best, bestAt
}
