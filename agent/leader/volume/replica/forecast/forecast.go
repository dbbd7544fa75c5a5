// Package forecast predicts what would happen to the volumes of a node if the node were lost.
package forecast

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failoverplan"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A Config holds the dependencies of a Forecast. They belong to a pass that is never committed.
type Config struct {
	View *view.View

	Targets   Targets
	Placement Placement
	Planner   Planner
}

// Targets rates the nodes that could take a group; see package targets.
type Targets interface {
	MoveTarget(g *model.Group) (best, refusal string)
	RefusalDespiteConditions(g *model.Group, node string) string
}

// Placement chooses the nodes of replicas; see package placement.
type Placement interface {
	Choose(v *model.Volume) error
}

// Planner applies the rules for failovers; see package failoverplan.
type Planner interface {
	AutomaticGroup(v *model.Volume) *model.Group
	FailingOver(g *model.Group, v *model.Volume, eligible func(*model.Volume) bool) *model.Group
	MirroredGroup(v *model.Volume) *model.Group
	Plan(g *model.Group) failoverplan.Plan
}

// A Forecast applies the failover rules to nodes that are not lost. It writes nothing.
type Forecast struct {
	Config

	byOwner map[string][]*model.Volume
}

// New returns a forecast for the volumes of a view that has been read.
func New(cfg Config) *Forecast {
	byOwner := map[string][]*model.Volume{}
	for _, v := range cfg.View.Volumes {
		if v.Claim != nil && !core.IsEphemeralClaim(v.Claim) {
			byOwner[v.Owner()] = append(byOwner[v.Owner()], v)
		}
	}
	return &Forecast{Config: cfg, byOwner: byOwner}
}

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

// Lose returns the fates of the volumes that a node owns, given the free capacity in the snapshot.
func (f *Forecast) Lose(node string) (fates []Fate) {
	if n := f.View.Nodes[node]; n != nil {
		wasReady := n.Ready
		n.Ready = false
		defer func() { n.Ready = wasReady }()
	}

	for _, v := range f.byOwner[node] {
		fates = append(fates, f.fate(v))
	}
	return fates
}

// MirroredTo returns the Pods on other nodes whose writes wait for a mirror on node, until the
// leader records that the mirror is out of date.
func (f *Forecast) MirroredTo(node string) (pods []*cache.Pod) {
	for _, v := range f.View.Volumes {
		if v.Ownership.Mirrored && v.CompleteReplicaOn(node) != nil {
			pods = append(pods, v.Group.LocalPods()...)
		}
	}
	return pods
}

func (f *Forecast) fate(v *model.Volume) Fate {
	g, delay, automatic := f.automaticFailover(v)
	if !automatic {
		g = f.Planner.FailingOver(f.View.MoveGroup(v), v, (*model.Volume).Replicated)
	}
	plan := f.Planner.Plan(g)

	fate := Fate{
		Claim:    object.KeyOf(v.Claim),
		Mirrored: v.Ownership.Mirrored,
		OptedOut: v.Claim.Annotations[storage.AnnotationMirrored] == "false",
		Replicas: storage.DesiredReplicas(v.Claim),
		Unused:   v.Ownership.New,
		Problem:  plan.Problem,
		BackupAt: newestBackup(v),
	}
	switch {
	case plan.Mixed:
		fate.Problem = failoverplan.MixedProblem
	case f.wouldWaitForRoom(g, plan):
		fate.Problem = "the disk of node " + plan.To + " is full, so its writes would wait"
	case automatic && plan.Possible():
		fate.Automatic = true
		fate.After = delay
		fate.Destination = plan.Destination()
		fate.Alternatives = f.alternatives(g, plan)
	}
	fate.Copy, fate.CopyAt = f.bestCopy(v, plan.To)
	if fate.Copy == "" {
		fate.CopyProblem = f.copyProblem(v)
	}
	return fate
}

// alternatives returns the other destinations that a plan can have when it is carried out. The
// leader decides seconds after the failure, and the node with the copy can change in that time
// without a user's action.
func (f *Forecast) alternatives(g *model.Group, plan failoverplan.Plan) (nodes []string) {
	// The node's condition may clear. For a slow disk that is likely, because the failure ends the
	// primary's writes to it.
	if plan.Onward != "" && f.Targets.RefusalDespiteConditions(g, plan.To) == "" {
		nodes = append(nodes, plan.To)
	}

	// Its terminating Pods may not have exited yet. The leader does not wait for them if another
	// node can run the group's Pods.
	f.View.Cache.SupposeTerminating(plan.To, func() {
		if early := f.Planner.Plan(g); early.Possible() && early.Destination() != plan.Destination() {
			nodes = append(nodes, early.Destination())
		}
	})
	return nodes
}

// copyProblem describes a copy that bestCopy has rejected. It returns "" if no other node has data.
func (f *Forecast) copyProblem(v *model.Volume) string {
	for _, replica := range v.Replicas {
		var report storage.MirrorCopy
		var reported, stale bool
		if v.Ownership.Mirrored {
			report, reported = f.View.Reports.Member(v, v.State.Mirror.On(replica.Node))
			_, stale = v.State.Mirror.StaleSince[replica.Node]
		}

		switch ready := f.View.IsReady(replica.Node); {
		case report.Blank, report.Failed:
		case !ready && stale:
			return "its out-of-date copy is on " + replica.Node + ", which is down"
		case !ready && model.IsComplete(replica):
			return "its other copy is on " + replica.Node + ", which is down"
		case stale && reported && !model.Intact(report):
			return "its out-of-date copy on " + replica.Node + " is unusable until its resync ends"
		case stale, report.Restored:
			return "its copy on " + replica.Node + " is out of date by an unknown time"
		}
	}
	return ""
}

// newestBackup returns the time of the newest backup that is not known to be damaged, or zero.
func newestBackup(v *model.Volume) time.Time {
	status := &v.State.Backup
	if status.Damage == "" && status.DataTime().After(status.ClusterAt) {
		return status.DataTime()
	}
	return status.ClusterAt
}

// automaticFailover reports whether the leader would act on the loss of v's
// owner, on which group, and how long after the loss.
func (f *Forecast) automaticFailover(v *model.Volume) (g *model.Group, delay time.Duration, automatic bool) {
	if v.Ownership.Mirrored {
		g = f.Planner.MirroredGroup(v)
		if len(g.Directories()) == 0 {
			return g, controller.ReturnWait, f.View.Confirmed(v)
		}
	}

	g = f.Planner.AutomaticGroup(v)
	delay, manual := g.FailoverDelay()
	return g, delay, manual == nil
}

// bestCopy returns the copy on the preferred node, or else the newest one on a ready node. The time
// is zero for a mirror that is in sync.
func (f *Forecast) bestCopy(v *model.Volume, preferred string) (best string, bestAt time.Time) {
	for _, replica := range v.Replicas {
		if !f.View.IsReady(replica.Node) {
			continue
		}
		if preferred != "" && replica.Node != preferred {
			continue
		}

		at := replica.At
		if v.Ownership.Mirrored {
			if model.IsComplete(replica) {
				return replica.Node, time.Time{}
			}
			report, reported := f.View.Reports.Member(v, v.State.Mirror.On(replica.Node))
			if reported && model.Intact(report) {
				at, _ = f.View.StaleSince(v, replica.Node)
			}
		}

		if at.After(bestAt) {
			best = replica.Node
			bestAt = at
		}
	}
	return best, bestAt
}

// wouldWaitForRoom reports whether a group's writes would wait after a failover, with no other node to
// turn to.
func (f *Forecast) wouldWaitForRoom(g *model.Group, plan failoverplan.Plan) bool {
	if !plan.NoRoom || plan.Onward != "" {
		return false
	}
	target, _ := f.Targets.MoveTarget(g)
	return target == ""
}
