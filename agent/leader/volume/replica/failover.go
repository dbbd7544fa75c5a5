package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A failover makes the replicas of a group its volumes, after their node was lost. That node may
// still run the Pods, so either the user confirms that it is off, or the Pods' leases must expire.

// Consent is what the user has confirmed for a failover.
type Consent int

const (
	// Preview changes nothing. The failover returns an error that describes what would be lost.
	Preview Consent = iota
	// NodeIsOff confirms that the old owner no longer runs the Pods.
	NodeIsOff
	// Force also accepts replicas of one consistency group that are from different times.
	Force
)

// failover starts an automatic failover if the claim asks for it and the delay has passed.
func (p *pass) failover(v *volume) error {
	if v.Claim == nil {
		return nil
	}
	after, automatic := storage.CopyAfter(v.Claim)
	owner, missing := p.cached(v.owner()), v.group.missing()
	if !automatic || missing == nil && owner != nil && owner.Place.Ready {
		p.forget(v)
		return p.noteLeased(v, automatic)
	}
	if owner == nil || missing == nil && !owner.Lost() && !owner.Away() {
		return nil
	}
	if !storage.VolumeLeased(v.PersistentVolume) {
		p.once(v, "FailoverImpossible", "it does not go on from its copy by itself: its Pods were started before the claim said so, and may still run on "+v.owner())
		return nil
	}
	g := p.failingOver(p.together(v), v, func(other *volume) bool {
		_, also := storage.CopyAfter(other.Claim)
		return also && storage.VolumeLeased(other.PersistentVolume) && other.copied()
	})
	if g.volumes[0] != v {
		return nil
	}
	for _, other := range g.volumes {
		more, also := storage.CopyAfter(other.Claim)
		if !also || !storage.VolumeLeased(other.PersistentVolume) {
			p.once(v, "FailoverImpossible", "it does not go on from its copy by itself: its Pods use "+other.claimName()+", too, which waits for its node")
			return nil
		}
		after = max(after, more)
	}
	here, free := g.here(), time.Duration(0)
	if len(here) == 0 {
		free = p.freeFor(v) // from the loss on, so that the leases expire meanwhile
	}
	lostFor := time.Since(owner.Since)
	if missing != nil {
		lostFor = p.now.Sub(missing.state.MissingSince)
	}
	if left := after - lostFor; left > 0 {
		p.after(left)
		return nil
	}
	plan := p.plan(g)
	if p.needsForce(plan) {
		plan.to, plan.problem = "", mixedProblem
	}
	if plan.to == "" {
		if left, hint := p.remains(g, time.Time{}); left != "" {
			plan.problem += "; " + left + "; " + hint
		}
		p.once(v, "FailoverImpossible", "it cannot go on from its copy: "+plan.problem)
		p.after(lookForRoom)
		return nil
	}
	// A Pod that is not in the log gets no further lease.
	if len(here) > 0 {
		p.forget(v)
		p.after(lease.Wait)
		p.dropPods(g, here)
		return nil
	}
	if left := lease.Wait - free; left > 0 {
		p.after(left)
		return nil
	}
	p.promote(g, plan)
	return nil
}

// needsForce reports whether a plan would combine data from different times. While a node runs a
// build that replicates each volume separately, that is the normal case and only gets a warning.
func (p *pass) needsForce(plan plan) bool {
	return plan.mixed && p.Format() >= storage.FormatVolumeState
}

func (p *pass) cached(node string) *cache.Node {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	return p.Cache.Nodes[node]
}

// noteLeased notes whether all Pods that may write to a volume run under leases. Of a node that is
// away nobody can tell.
func (p *pass) noteLeased(v *volume, wanted bool) error { //nolint:revive // wanted is a fact, not a mode
	leased := wanted
	if wanted && !storage.VolumeLeased(v.PersistentVolume) && p.lacks(v) {
		return nil // the machine that ran its Pods is not the one that has this name now
	}
	for _, row := range p.Store.List(object.KindPod, v.Spec.ClaimRef.Namespace, object.NodeIndex(v.owner())) {
		if !leased {
			break
		}
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		leased = !core.UsesVolume(pod, v.id()) || core.HasLeasedVolume(pod.Annotations) || core.PodFinished(pod)
	}
	storage.SetVolumeLeased(v.PersistentVolume, leased)
	return nil
}

// wayBack says what helps a volume that cannot go on from a copy now, with the others of its group.
func (p *pass) wayBack(g *group, v *volume) string {
	if len(g.volumes) > 1 && len(g.pods) > 0 {
		if p.plan(&group{volumes: []*volume{v}}).to != "" {
			alone := "stop the Pods that use them together, and " + v.claimName() + " can go on without the others"
			if p.nodes[v.owner()] == nil || g.missing() != nil {
				return alone
			}
			return "start node " + v.owner() + " again; if it is off for good, " + alone
		}
	}
	var away []string
	if p.nodes[v.owner()] != nil && !v.state.Missing() {
		away = append(away, v.owner())
	}
	for _, c := range v.Copies {
		if n := p.nodes[c.Node]; n != nil && !n.ready && !c.At.IsZero() {
			away = append(away, c.Node)
		}
	}
	return storage.BringBack(v.PersistentVolume, away)
}

// stuckDisk is core.StuckDisk of the node that has a volume.
func (p *pass) stuckDisk(v *volume) string {
	if n := p.nodeObject(v.owner()); n != nil {
		return core.StuckDisk(n)
	}
	return ""
}

// dropPods takes the Pods of a lost node out of the log, so that others are made.
func (p *pass) dropPods(g *group, here []*cache.Pod) {
	p.keepPods(g, here)
	for _, pod := range here {
		p.ops = append(p.ops, object.Delete(pod.Key, pod.Version))
	}
}

// promote makes the replicas of a group its volumes.
func (p *pass) promote(g *group, plan plan) {
	to := plan.to
	for _, v := range g.volumes {
		from, copied := v.owner(), storage.CopyOn(v.Copies, to)
		text := fmt.Sprintf("it goes on from the copy on %s, as %s is lost: the copy is of %s", to, from, p.lossOf(v, copied))
		p.own(v, to)
		p.event(v, corev1.EventTypeWarning, "FailedOver", text)
	}
	if plan.onward != "" {
		p.startMove(g, storage.VolumeMove{To: plan.onward})
	}
}

// lossOf says of which moment a copy is, and what it lacks.
func (p *pass) lossOf(v *volume, c *storage.VolumeCopy) string {
	at := c.At
	text := at.UTC().Format("2006-01-02 15:04:05") + " UTC"
	if c.Empty() {
		text += ", when the volume was empty"
	}
	if n := p.nodeObject(v.owner()); n != nil {
		if ready := core.NodeCondition(n, corev1.NodeReady); ready.Status != corev1.ConditionTrue && ready.LastTransitionTime.After(at) {
			text += ", " + ready.LastTransitionTime.Sub(at).Round(time.Second).String() + " before the node was lost"
		}
	}
	return text + "; later writes are lost"
}

func (p *pass) nodeObject(name string) *corev1.Node {
	row, there := p.Store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !there {
		return nil
	}
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nil // whoever writes it says so
	}
	return n
}

func failoverCommand(v *volume) string {
	return fmt.Sprintf("\"skein volume failover %s -n %s --node-is-off\" goes on from the copy, if the node is off for good", v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
}

// Failover fails the volume of a claim over to its replica, together with its group. It returns a
// description of what was lost.
func (c *Controller) Failover(ctx context.Context, claim state.Key, consent Consent) (said string, err error) {
	err = c.change(ctx, claim, func(p *pass, v *volume, all *group) error {
		instead := fmt.Sprintf("\"skein volume move %s -n %s\" loses nothing", v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
		if disk := p.stuckDisk(v); disk != "" {
			instead = "the disk of node " + v.owner() + " " + disk + ": " + storage.PastStuckDisk(v.PersistentVolume, v.state, disk)
		}
		if err := p.mayFailOver(v, instead); err != nil {
			return err
		}
		g := p.failingOver(all, v, func(other *volume) bool { return other.copied() && p.mayFailOver(other, "") == nil })
		plan := p.plan(g)
		if plan.to == "" {
			hint := p.wayBack(g, v)
			if left, older := p.remains(g, time.Time{}); left != "" {
				plan.problem, hint = plan.problem+"; "+left, hint+"; "+older
			}
			return refuse(hint, "%s cannot go on: %s", v.claimName(), plan.problem)
		}
		if p.needsForce(plan) && consent != Force {
			return refuse(fmt.Sprintf("restore a backup, or accept that the claims may not match each other: \"skein volume failover %s -n %s --node-is-off --force\"", v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace),
				"%s cannot fail over: %s (%s)", v.claimName(), mixedProblem, g.times(plan.to))
		}
		its := g.describedBy(v, plan.to)
		if consent == Preview {
			hint, newer := failoverCommand(v), ""
			if left, instead := p.remains(g, its.At); left != "" {
				hint, newer = hint+"; "+instead, "; newer than that, "+left
			}
			return refuse(hint, "the copy of %s on node %s is of %s%s%s; if %s is only cut off, its Pods still write there", v.claimName(), plan.to, p.lossOf(v, its), plan.remarks(g), newer, v.owner())
		}
		said = fmt.Sprintf("%s goes on from the copy on node %s, which is of %s%s", g.names(), plan.to, p.lossOf(v, its), plan.remarks(g))
		if left := all.only(func(other *volume) bool { return !slices.Contains(g.volumes, other) }); len(left.volumes) > 0 {
			said += fmt.Sprintf("; %s stays on %s, as node %s has no whole copy of it", left.names(), v.owner(), plan.to)
		}
		here := g.here()
		p.promote(g, plan)
		p.dropPods(g, here)
		return nil
	})
	return said, err
}

// describedBy returns v's replica on a node for a message about the whole group. If that replica is
// empty it prefers another member's, so that the group is not reported as empty.
func (g *group) describedBy(v *volume, node string) *storage.VolumeCopy {
	c := storage.CopyOn(v.Copies, node)
	for _, other := range v.group.volumes {
		if its := storage.CopyOn(other.Copies, node); c.Empty() && slices.Contains(g.volumes, other) && !its.Empty() {
			return its
		}
	}
	return c
}

// remarks describes what is unusual about a plan, as a continuation of a message.
func (plan plan) remarks(g *group) (text string) {
	if plan.mixed {
		text += "; warning: " + mixedProblem + " (" + g.times(plan.to) + ")"
	}
	if plan.onward != "" {
		text += "; its Pods cannot run on " + plan.to + ", so the data then moves to " + plan.onward
	}
	return text
}

// times lists the time of each replica of a group on a node.
func (g *group) times(node string) string {
	var out []string
	for _, v := range g.volumes {
		out = append(out, v.claimName()+": "+storage.CopyOn(v.Copies, node).At.UTC().Format("2006-01-02 15:04:05.000 UTC"))
	}
	return strings.Join(out, ", ")
}
