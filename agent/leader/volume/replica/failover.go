package replica

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A failover goes on from the copy of a volume whose node is lost. That may still run the Pods
// that write to it: either a person says that it is off, or they ran under leases, which have run
// out.

// failover has the work on a volume go on from its copy, where its claim wants that to happen by
// itself.
func (p *pass) failover(v *volume) error {
	if v.Claim == nil {
		return nil
	}
	after, itself := storage.CopyAfter(v.Claim)
	owner := p.cached(v.owner())
	if !itself || owner != nil && owner.Place.Ready {
		p.forget(v)
		return p.noteLeased(v, itself)
	}
	if owner == nil || !owner.Lost() && !owner.Away() {
		return nil
	}
	if !storage.VolumeLeased(v.PersistentVolume) {
		p.once(v, "FailoverImpossible", "it does not go on from its copy by itself: its Pods were started before the claim said so, and may still run on "+v.owner())
		return nil
	}
	g := p.goingOn(p.together(v), v, func(other *volume) bool {
		_, also := storage.CopyAfter(other.Claim)
		return also && storage.VolumeLeased(other.PersistentVolume) && other.copied()
	})
	if g.volumes[0] != v {
		return nil
	}
	for _, other := range g.volumes {
		if more, also := storage.CopyAfter(other.Claim); !also || !storage.VolumeLeased(other.PersistentVolume) {
			p.once(v, "FailoverImpossible", "it does not go on from its copy by itself: its Pods use "+other.claimName()+", too, which waits for its node")
			return nil
		} else if more > after {
			after = more
		}
	}
	here, free := g.here(), time.Duration(0)
	if len(here) == 0 {
		free = p.freeFor(v) // from the loss on, so that the leases run out meanwhile
	}
	if left := after - time.Since(owner.Since); left > 0 {
		p.after(left)
		return nil
	}
	to, problem := p.freshest(g)
	if to == "" {
		if left, hint := p.remains(g, time.Time{}); left != "" {
			problem += "; " + left + "; " + hint
		}
		p.once(v, "FailoverImpossible", "it cannot go on from its copy: "+problem)
		p.after(lookForRoom)
		return nil
	}
	// Whom the log does not have gets no lease any more.
	if len(here) > 0 {
		p.forget(v)
		p.after(lease.Wait)
		return p.dropPods(g, here)
	}
	if left := lease.Wait - free; left > 0 {
		p.after(left)
		return nil
	}
	p.goOn(g, to)
	return nil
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

// goingOn returns the volumes of a group that go on elsewhere with one of them. What Pods use
// together does so together, or not at all. What no Pod uses stays together where it can, for
// one that may use it; but what may not go on, or has no copy there, keeps nothing else from it.
func (p *pass) goingOn(g *group, v *volume, may func(*volume) bool) *group {
	if len(g.pods) > 0 {
		return g
	}
	out := &group{volumes: slices.DeleteFunc(slices.Clone(g.volumes), func(other *volume) bool { return other != v && !may(other) })}
	if to, _ := p.freshest(out); to == "" {
		out.volumes = []*volume{v}
	}
	return out
}

// copied tells whether there is a whole copy of a volume.
func (v *volume) copied() bool {
	return slices.ContainsFunc(v.Copies, func(c storage.VolumeCopy) bool { return !c.At.IsZero() })
}

// freshest returns the node that has the newest copies of a group, and takes its Pods.
func (p *pass) freshest(g *group) (best, problem string) {
	problem = "there is no whole copy"
	if len(g.volumes) > 1 {
		problem = "no node has whole copies of " + g.names() + ", which its Pods use together"
	}
	for _, v := range g.volumes {
		if len(g.volumes) > 1 && !v.copied() {
			problem = "there is no whole copy of " + v.claimName() + ", which its Pods use, too"
		}
	}
	var newest time.Time
	for _, name := range slices.Sorted(maps.Keys(p.nodes)) {
		oldest, all := p.now.Add(time.Hour), true
		for _, v := range g.volumes {
			c := storage.CopyOn(v.Copies, name)
			if all = all && c != nil && !c.At.IsZero(); all && c.At.Before(oldest) {
				oldest = c.At
			}
		}
		switch {
		case !all || !oldest.After(newest):
		case !p.nodes[name].ready:
			problem = "node " + name + " has the copy, and is not there either"
		default:
			if why := p.fits(g, name); why != "" {
				problem = "node " + name + " has the copy, and does not take its Pods: " + why
				continue
			}
			best, newest = name, oldest
		}
	}
	return best, problem
}

// wayBack says what helps a volume that cannot go on from a copy now, with the others of its group.
func (p *pass) wayBack(g *group, v *volume) string {
	if len(g.volumes) > 1 && len(g.pods) > 0 {
		if alone, _ := p.freshest(&group{volumes: []*volume{v}}); alone != "" {
			return "start node " + v.owner() + " again; if it is off for good, stop the Pods that use them together, and " + v.claimName() + " can go on without the others"
		}
	}
	var away []string
	if p.nodes[v.owner()] != nil {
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
func (p *pass) dropPods(g *group, here []*cache.Pod) error {
	if err := p.keepPods(g, here); err != nil {
		return err
	}
	for _, pod := range here {
		p.ops = append(p.ops, object.Delete(pod.Key, pod.Version))
	}
	return nil
}

// goOn makes the copies of a group on a node its volumes.
func (p *pass) goOn(g *group, to string) {
	for _, v := range g.volumes {
		from, copied := v.owner(), storage.CopyOn(v.Copies, to)
		text := fmt.Sprintf("it goes on from the copy on %s, as %s is lost: the copy is of %s", to, from, p.lossOf(v, copied))
		p.own(v, to)
		p.event(v, corev1.EventTypeWarning, "FailedOver", text)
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
	return text + ", and has nothing that was written later"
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

// Failover has the work on the volume of a claim go on from its copy, and on those that its Pods
// use with it. off is a person's word that the node which has the data is off: it may be cut off,
// and still write. It answers what was lost.
func (c *Controller) Failover(ctx context.Context, claim state.Key, off bool) (said string, err error) { //nolint:revive // off is a person's word
	err = c.change(ctx, claim, func(p *pass, v *volume, g *group) error {
		instead := fmt.Sprintf("\"skein volume move %s -n %s\" loses nothing", v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
		if disk := p.stuckDisk(v); disk != "" {
			instead = "the disk of node " + v.owner() + " " + disk + ": " + storage.PastStuckDisk(v.PersistentVolume, disk)
		}
		if err := p.mayFailOver(v, instead); err != nil {
			return err
		}
		all := g
		g = p.goingOn(all, v, (*volume).copied)
		to, problem := p.freshest(g)
		if to == "" {
			hint := p.wayBack(g, v)
			if left, older := p.remains(g, time.Time{}); left != "" {
				problem, hint = problem+"; "+left, hint+"; "+older
			}
			return refuse(hint, "%s cannot go on: %s", v.claimName(), problem)
		}
		its := storage.CopyOn(v.Copies, to)
		if !off {
			hint, newer := failoverCommand(v), ""
			if left, instead := p.remains(g, its.At); left != "" {
				hint, newer = hint+"; "+instead, "; newer than that, "+left
			}
			return refuse(hint, "the copy of %s on node %s is of %s%s; if %s is only cut off, its Pods still write there", v.claimName(), to, p.lossOf(v, its), newer, v.owner())
		}
		said = fmt.Sprintf("%s goes on from the copy on node %s, which is of %s", g.names(), to, p.lossOf(v, its))
		left := &group{volumes: slices.DeleteFunc(slices.Clone(all.volumes), func(other *volume) bool { return slices.Contains(g.volumes, other) })}
		if len(left.volumes) > 0 {
			said += fmt.Sprintf("; %s stays on %s, as node %s has no whole copy of it", left.names(), v.owner(), to)
		}
		here := g.here()
		p.goOn(g, to)
		return p.dropPods(g, here)
	})
	return said, err
}
