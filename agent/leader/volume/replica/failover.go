package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A failover promotes the replicas of a group after the group's owner was lost. The old owner may
// still be running the Pods, so either the user must confirm that the node is off, or the Pods'
// leases must expire.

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
	if v.Claim == nil || v.own.Mirrored {
		return nil
	}
	_, automatic := storage.FailoverAfter(v.Claim)
	owner := p.cached(v.owner())
	missing := v.group.missing()
	if !automatic || missing == nil && owner != nil && owner.Place.Ready {
		p.forget(v)
		return p.recordLeased(v, automatic)
	}
	if owner == nil || missing == nil && !owner.Lost() && !owner.Away() {
		return nil
	}
	if !v.own.Leased {
		p.warnOnce(v, "FailoverImpossible", "cannot fail over automatically: the Pods that use this claim were started before "+
			"automatic failover was enabled and may still be running on "+v.owner())
		return nil
	}
	g := p.automaticGroup(v)
	if directories := g.directories(); len(directories) == 0 || directories[0] != v {
		return nil
	}
	after, manual := g.failoverDelay()
	if manual != nil {
		p.warnOnce(v, "FailoverImpossible", "cannot fail over automatically: its Pods also use "+manual.claimName()+", which does not fail over automatically")
		return nil
	}
	localPods := g.localPods()
	var free time.Duration
	if len(localPods) == 0 {
		free = p.podsGoneFor(v) // start counting at the node's loss, so that the lease wait overlaps the failover delay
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
		plan.to = ""
		plan.problem = mixedProblem
	}
	if plan.to == "" {
		if left, hint := p.remains(g, time.Time{}); left != "" {
			plan.problem += "; " + left + "; " + hint
		}
		p.warnOnce(v, "FailoverImpossible", "cannot fail over: "+plan.problem)
		p.after(placementRetryInterval)
		return nil
	}
	// A Pod that is deleted from the store gets no further lease.
	if len(localPods) > 0 {
		p.forget(v)
		p.after(lease.Wait)
		p.dropPods(g, localPods)
		return nil
	}
	if left := lease.Wait - free; left > 0 {
		p.after(left)
		return nil
	}
	p.promote(g, plan, "node "+v.owner()+" is lost")
	return nil
}

// automaticGroup returns the volumes that an automatic failover of v includes.
func (p *pass) automaticGroup(v *volume) *group {
	return p.failingOver(p.moveGroup(v), v, func(other *volume) bool {
		_, enabled := storage.FailoverAfter(other.Claim)
		return (other.own.Mirrored || enabled && other.own.Leased) && other.replicated()
	})
}

func (g *group) directories() []*volume {
	return g.filter(func(v *volume) bool { return !v.own.Mirrored }).volumes
}

// failoverDelay returns how long after the loss of its owner a group fails over, or else a
// directory that does not fail over automatically.
func (g *group) failoverDelay() (after time.Duration, manual *volume) {
	for _, v := range g.directories() {
		delay, enabled := storage.FailoverAfter(v.Claim)
		if !enabled || !v.own.Leased {
			return 0, v
		}
		after = max(after, delay)
	}
	return after, nil
}

// needsForce reports whether a plan would combine data from different times and therefore requires
// Force. As long as any node runs a build that replicates each volume separately, different times
// are normal and only cause a warning.
func (p *pass) needsForce(plan plan) bool {
	return plan.mixed && p.Format() >= storage.FormatVolumeState
}

func (p *pass) cached(node string) *cache.Node {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	return p.Cache.Nodes[node]
}

// recoveryHint suggests what to do when a volume cannot currently fail over with its group.
func (p *pass) recoveryHint(g *group, v *volume) string {
	if len(g.volumes) > 1 && len(g.pods) > 0 {
		if p.plan(&group{volumes: []*volume{v}}).to != "" {
			separately := "stop the Pods that use these claims together, so that " + v.claimName() + " can fail over without the others"
			if p.nodes[v.owner()] == nil || g.missing() != nil {
				return separately
			}
			return "start node " + v.owner() + " again; if it is permanently down, " + separately
		}
	}
	var down []string
	if p.nodes[v.owner()] != nil && !v.state.Missing() {
		down = append(down, v.owner())
	}
	for _, c := range v.Copies {
		if n := p.nodes[c.Node]; n != nil && !n.ready && !c.At.IsZero() {
			down = append(down, c.Node)
		}
	}
	return storage.RecoveryAdvice(v.PersistentVolume, down)
}

// stuckDisk returns core.StuckDisk for the volume's node.
func (p *pass) stuckDisk(v *volume) string {
	if n := p.nodeObject(v.owner()); n != nil {
		return core.StuckDisk(n)
	}
	return ""
}

// dropPods deletes the Pods of a lost node from the store, so that they are replaced.
func (p *pass) dropPods(g *group, localPods []*cache.Pod) {
	p.savePods(g, localPods)
	for _, pod := range localPods {
		p.ops = append(p.ops, object.RemoveAt(p.Store, pod.Key, pod.Version, p.Now()))
	}
}

// promote makes the node plan.to the owner of a group's volumes, using its replicas.
func (p *pass) promote(g *group, plan plan, cause string) {
	to := plan.to
	for _, v := range g.volumes {
		if v.own.Mirrored {
			p.promoteMirror(v, to, cause)
			continue
		}
		from := v.owner()
		replica := storage.ReplicaOn(v.Copies, to)
		text := fmt.Sprintf("failed over to the replica on %s because %s is lost: the replica is from %s", to, from, p.describeLoss(v, replica))
		p.recordFailover(v, to, cause, replica.At)
		p.setOwner(v, to)
		p.event(v, corev1.EventTypeWarning, "FailedOver", text)
	}
	if plan.onward != "" {
		p.startMove(g, storage.VolumeMove{To: plan.onward})
	}
}

// recordFailover records that a directory is about to resume on a node from data that lacks the
// writes after a time. Status and notifications report the record.
func (p *pass) recordFailover(v *volume, to, cause string, lostAfter time.Time) {
	v.state.Failover = &storage.VolumeFailover{From: v.owner(), To: to, Cause: cause, At: p.now.UTC().Truncate(time.Millisecond), LostAfter: lostAfter}
}

// describeLoss describes when a replica was taken and which writes a failover to it loses.
func (p *pass) describeLoss(v *volume, c *storage.VolumeReplica) string {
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
	row, ok := p.Store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		return nil
	}
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nil // the code that writes the Node reports the error
	}
	return n
}

func failoverCommand(v *volume) string {
	return fmt.Sprintf(`if the node is permanently down, fail over to the replica with "skein volume failover %s -n %s --node-is-off"`, v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
}

// Failover fails the volume of a claim over to its replica, together with the other volumes in its
// group. It returns a description of the data loss.
func (c *Controller) Failover(ctx context.Context, claim state.Key, consent Consent) (summary string, err error) {
	err = c.change(ctx, claim, func(p *pass, v *volume, all *group) error {
		alternative := fmt.Sprintf(`use "skein volume move %s -n %s" to move it without losing data`, v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
		if disk := p.stuckDisk(v); disk != "" {
			alternative = "the disk of node " + v.owner() + " " + disk + ": " + storage.StuckDiskAdvice(v.PersistentVolume, v.state, disk)
		}
		if err := p.checkFailover(v, alternative); err != nil && (!v.own.Mirrored || p.confirmed(v) && p.primaryProblem(v) == "") {
			return err
		}
		g := p.failingOver(all, v, func(other *volume) bool { return other.replicated() && p.checkFailover(other, "") == nil })
		plan := p.plan(g)
		if plan.to == "" {
			var possible bool
			summary, possible, err = p.forceMirrored(g, v, consent)
			if possible {
				return err
			}
			hint := p.recoveryHint(g, v)
			if left, older := p.remains(g, time.Time{}); left != "" {
				plan.problem = plan.problem + "; " + left
				hint = hint + "; " + older
			}
			return refuse(hint, "%s cannot fail over: %s", v.claimName(), plan.problem)
		}
		if p.needsForce(plan) && consent != Force {
			return refuse(fmt.Sprintf("restore a backup, or run \"skein volume failover %s -n %s --node-is-off --force\" to fail over even though the claims may be inconsistent", v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace),
				"%s cannot fail over: %s (%s)", v.claimName(), mixedProblem, g.times(plan.to))
		}
		replica := g.representativeReplica(v, plan.to)
		if consent == Preview {
			hint := failoverCommand(v)
			newer := ""
			if left, alternative := p.remains(g, replica.At); left != "" {
				hint = hint + "; " + alternative
				newer = "; there is newer data: " + left
			}
			return refuse(hint, "the replica of %s on node %s is from %s%s%s; if %s is only disconnected, its Pods are still writing there", v.claimName(), plan.to, p.describeLoss(v, replica), plan.remarks(g), newer, v.owner())
		}
		summary = fmt.Sprintf("%s failed over to the replica on node %s; the replica is from %s%s", g.names(), plan.to, p.describeLoss(v, replica), plan.remarks(g))
		if left := all.filter(func(other *volume) bool { return !slices.Contains(g.volumes, other) }); len(left.volumes) > 0 {
			summary += fmt.Sprintf("; %s stays on %s because node %s has no complete replica of it", left.names(), v.owner(), plan.to)
		}
		localPods := g.localPods()
		p.promote(g, plan, "a user requested it")
		p.dropPods(g, localPods)
		return nil
	})
	return summary, err
}

// representativeReplica returns the replica on node that a message about the whole group should
// describe. This is v's replica, unless that is empty and another member's is not. Otherwise the
// whole group would be reported as empty.
func (g *group) representativeReplica(v *volume, node string) *storage.VolumeReplica {
	c := storage.ReplicaOn(v.Copies, node)
	for _, other := range v.group.volumes {
		if other.own.Mirrored || !slices.Contains(g.volumes, other) {
			continue // a mirror loses nothing
		}
		if replica := storage.ReplicaOn(other.Copies, node); v.own.Mirrored || c.Empty() && !replica.Empty() {
			return replica
		}
	}
	return c
}

// remarks returns text to append to a message if the plan mixes replicas from different times or
// needs a further move.
func (plan plan) remarks(g *group) (text string) {
	if plan.mixed {
		text += "; warning: " + mixedProblem + " (" + g.times(plan.to) + ")"
	}
	if plan.onward != "" {
		text += "; the Pods cannot run on " + plan.to + ", so the data will then move to " + plan.onward
	}
	return text
}

// times lists the time of each replica of a group on a node.
func (g *group) times(node string) string {
	var out []string
	for _, v := range g.volumes {
		out = append(out, v.claimName()+": "+storage.ReplicaOn(v.Copies, node).At.UTC().Format("2006-01-02 15:04:05.000 UTC"))
	}
	return strings.Join(out, ", ")
}
