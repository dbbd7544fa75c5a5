package replica

import (
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A Fate describes what would happen to a volume if its owner were lost.
type Fate struct {
	Claim    state.Key
	Mirrored bool
	Replicas int  // desired
	Unused   bool // no container has been started with it, so it has no data

	// Automatic is set if the volume fails over without a user, After the loss. Its Pods then run on
	// Destination.
	Automatic   bool
	After       time.Duration
	Destination string
	// Problem is why a failover is impossible or needs --force. It is empty if a user can confirm one.
	Problem string

	// Copy is the node with the best other copy, or empty. CopyAt is the time of its data, which is
	// zero for a mirror that is in sync.
	Copy   string
	CopyAt time.Time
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
	live.mu.Lock()
	c.mirrors = maps.Clone(live.mirrors) // a report replaces the inner map
	live.mu.Unlock()
	p, err := c.begin()
	if err != nil {
		return nil, err
	}
	f := &Forecast{pass: p, byOwner: map[string][]*volume{}}
	for _, v := range p.volumes {
		if v.Claim != nil && !core.IsEphemeralClaim(v.Claim) {
			f.byOwner[v.owner()] = append(f.byOwner[v.owner()], v)
		}
	}
	return f, nil
}

// Lose returns the fates of the volumes that a node owns, given the free capacity in the snapshot.
func (f *Forecast) Lose(node string) (fates []Fate) {
	if n := f.pass.nodes[node]; n != nil {
		defer func(ready bool) { n.ready = ready }(n.ready)
		n.ready = false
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
		if c := storage.ReplicaOn(v.Copies, node); v.own.Mirrored && c != nil && !c.At.IsZero() {
			pods = append(pods, v.group.localPods()...)
		}
	}
	return pods
}

func (p *pass) fate(v *volume) Fate {
	f := Fate{Claim: object.KeyOf(v.Claim), Mirrored: v.own.Mirrored, Replicas: storage.DesiredReplicas(v.Claim), Unused: v.own.New, BackupAt: v.state.Backup.ClusterAt}
	if b := &v.state.Backup; b.Damage == "" && b.DataTime().After(f.BackupAt) {
		f.BackupAt = b.DataTime()
	}
	g, after, automatic := p.automaticFailover(v)
	if !automatic {
		g = p.failingOver(p.moveGroup(v), v, (*volume).replicated)
	}
	plan := p.plan(g)
	f.Problem = plan.problem
	switch {
	case p.needsForce(plan):
		f.Problem = mixedProblem
	case automatic && plan.to != "":
		f.Automatic = true
		f.After = after
		f.Destination = plan.to
		if plan.onward != "" {
			f.Destination = plan.onward
		}
	}
	f.Copy, f.CopyAt = p.bestCopy(v, plan.to)
	return f
}

// automaticFailover reports whether failoverMirrored or failover would act on the loss of v's
// owner, on which group, and how long after the loss.
func (p *pass) automaticFailover(v *volume) (g *group, after time.Duration, automatic bool) {
	if v.own.Mirrored {
		g = p.mirroredGroup(v)
		if len(g.directories()) == 0 {
			return g, 0, p.confirmed(v)
		}
	}
	g = p.automaticGroup(v)
	after, manual := g.failoverDelay()
	return g, after, manual == nil
}

// bestCopy returns the copy on the preferred node, or else the newest one on a ready node.
func (p *pass) bestCopy(v *volume, preferred string) (node string, at time.Time) {
	copies := slices.DeleteFunc(slices.Clone(v.Copies), func(c storage.VolumeReplica) bool {
		return p.nodes[c.Node] == nil || !p.nodes[c.Node].ready || preferred != "" && c.Node != preferred
	})
	for _, c := range copies {
		if v.own.Mirrored {
			if !c.At.IsZero() {
				return c.Node, time.Time{}
			}
			if report, ok := p.mirrorReport(v, v.state.Mirror.On(c.Node)); ok && intact(report) {
				c.At = v.state.Mirror.StaleSince[c.Node]
			}
		}
		if c.At.After(at) {
			node = c.Node
			at = c.At
		}
	}
	return node, at
}
