package replica

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A group is a set of volumes with the same owner, and the Pods that use those volumes, on any
// node.
//
// A consistency group contains the volumes that Pods use together, directly or through other Pods.
// Its members are replicated to the same nodes, from a single freeze of the Pods. A volume that no
// Pod uses stays in its group, so that scaling to zero or the end of a Job does not dissolve the
// group.
type group struct {
	volumes []*volume // sorted by name
	pods    []*cache.Pod
}

// groupOf returns a group of one volume, without Pods.
func groupOf(v *volume) *group { return &group{volumes: []*volume{v}} }

// formGroups computes the consistency groups and records them in the volumes' states.
func (p *pass) formGroups() {
	// A volume whose claim is deleted stays alone.
	byClaim := map[string]*volume{}
	byName := map[string]*volume{}
	for _, v := range p.volumes {
		v.group = groupOf(v)
		if v.claim != nil {
			byClaim[v.claimName()] = v
			byName[v.pv.Name] = v
		}
	}

	for _, pod := range p.podsWithClaims() {
		groupVolumesOfPod(pod, byClaim)
	}

	for _, v := range p.volumes {
		if v.claim == nil || v.used {
			continue
		}
		peer := v.formerPeer(byName)
		if v.state.Missing() && !peer.state.Missing() {
			continue // an unused volume must not block volumes that still have their data
		}
		peer.group.merge(v.group)
	}

	for _, v := range p.volumes {
		v.state.Group = nil
		if len(v.group.volumes) > 1 {
			for _, member := range v.group.volumes {
				v.state.Group = append(v.state.Group, member.pv.Name)
			}
		}
	}
}

// groupVolumesOfPod marks a Pod's volumes as used, and merges the groups of those that have the
// same owner. It adds the Pod to each resulting group.
func groupVolumesOfPod(pod *cache.Pod, byClaim map[string]*volume) {
	firstByOwner := map[string]*volume{}
	for _, claim := range pod.Lasting() {
		v := byClaim[claim]
		if v == nil {
			continue
		}

		v.used = true
		if first := firstByOwner[v.owner()]; first != nil {
			first.group.merge(v.group)
			continue
		}
		firstByOwner[v.owner()] = v
		v.group.pods = append(v.group.pods, pod)
	}
}

// podsWithClaims returns the Pods that use or wait for persistent claims.
func (p *pass) podsWithClaims() []*cache.Pod {
	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	var pods []*cache.Pod
	seen := map[string]bool{}
	for _, v := range p.volumes {
		namespace := v.claimRef().Namespace
		if seen[namespace] {
			continue
		}
		seen[namespace] = true

		for _, pod := range p.term.Cache.ByNamespace[namespace].Sorted() {
			finishedUnscheduled := pod.Finished() && pod.Node == ""
			if len(pod.Lasting()) > 0 && !finishedUnscheduled {
				pods = append(pods, pod)
			}
		}
	}
	return pods
}

// formerPeer returns the volume whose group the unused volume v joins. Among the members of v's
// recorded group, it picks the first that is in use, or else the first whose data is not missing,
// or else the first. Joining only one member keeps v from tying together groups that have
// separated.
func (v *volume) formerPeer(byName map[string]*volume) *volume {
	var best *volume
	for _, name := range v.state.Group {
		peer := byName[name]
		if peer == nil || peer.owner() != v.owner() {
			continue
		}
		if peer.used {
			return peer
		}
		if best == nil || (best.state.Missing() && !peer.state.Missing()) {
			best = peer
		}
	}
	return cmp.Or(best, v)
}

// merge moves the volumes and Pods of other into g.
func (g *group) merge(other *group) {
	if g == other {
		return
	}

	for _, v := range other.volumes {
		v.group = g
	}
	g.volumes = append(g.volumes, other.volumes...)
	g.pods = append(g.pods, other.pods...)
	slices.SortFunc(g.volumes, func(a, b *volume) int { return strings.Compare(a.pv.Name, b.pv.Name) })
}

// moveGroup returns the volumes that change their owner together with v. If Pods use v's
// consistency group, the result is that group. Otherwise the result is all unused volumes with v's
// namespace and owner, because a Pod may use them together again.
func (p *pass) moveGroup(v *volume) *group {
	candidates := v.group.volumes
	if len(v.group.pods) == 0 {
		candidates = p.volumes
	}

	g := &group{pods: v.group.pods}
	for _, other := range candidates {
		if other.claim == nil || other.owner() != v.owner() {
			continue
		}
		if other.group == v.group || other.mayBeUsedWith(v) {
			g.volumes = append(g.volumes, other)
		}
	}
	return g
}

// mayBeUsedWith reports whether v has no Pods now, but a future Pod could use it with other.
func (v *volume) mayBeUsedWith(other *volume) bool {
	return len(v.group.pods) == 0 &&
		v.state.Missing() == other.state.Missing() &&
		v.claimRef().Namespace == other.claimRef().Namespace
}

// movingWith returns the members of v's move group that take the next step of a move together with
// v. A volume becomes unused when a move stops its Pods. That must neither add other unused volumes
// to the move nor make the move wait for them.
func (p *pass) movingWith(v *volume) *group {
	return p.moveGroup(v).filter(func(other *volume) bool {
		if core.IsEphemeralClaim(other.claim) {
			return false // ephemeral data stays
		}
		if v.move != nil && other.move.Converts() {
			return false // a volume that joins later is left to its conversion
		}
		return other.group == v.group || sameStage(other.move, v.move)
	})
}

// sameStage reports whether two moves have the same target and cause and have reached the same
// stage, or are both nil.
func sameStage(a, b *storage.VolumeMove) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.To == b.To && a.Drain == b.Drain && a.Stopping == b.Stopping
}

// owner returns the owner of the group's volumes. The group must not be empty.
func (g *group) owner() string { return g.volumes[0].owner() }

func (g *group) contains(v *volume) bool { return slices.Contains(g.volumes, v) }

// filter returns the group with only the volumes for which keep is true. It keeps all Pods.
func (g *group) filter(keep func(*volume) bool) *group {
	filtered := &group{pods: g.pods}
	for _, v := range g.volumes {
		if keep(v) {
			filtered.volumes = append(filtered.volumes, v)
		}
	}
	return filtered
}

// inUse returns the group with only the volumes that Pods use.
func (g *group) inUse() *group {
	return g.filter(func(v *volume) bool { return v.used })
}

// directories returns the group's volumes that are not mirrored.
func (g *group) directories() []*volume {
	return g.filter(func(v *volume) bool { return !v.ownership.Mirrored }).volumes
}

// localPods returns the group's Pods that are bound to its owner.
func (g *group) localPods() []*cache.Pod {
	var local []*cache.Pod
	for _, pod := range g.pods {
		if pod.Node == g.owner() {
			local = append(local, pod)
		}
	}
	return local
}

// names lists the claims in a group, for messages.
func (g *group) names() string {
	var names []string
	for _, v := range g.volumes {
		names = append(names, v.claimName())
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// mixed reports whether a node's replicas of one consistency group are from different times. All
// volumes of g must have a replica on the node.
func (g *group) mixed(node string) bool {
	seen := map[*group]*storage.VolumeReplica{} // one replica of each consistency group
	for _, v := range g.volumes {
		if v.ownership.Mirrored {
			continue // always newer than the replicas of directories
		}

		replica := v.replicaOn(node)
		if other := seen[v.group]; other != nil && !other.At.Equal(replica.At) {
			return true
		}
		seen[v.group] = replica
	}
	return false
}

// missing returns a volume of the group whose data is missing on its owner, or nil. If the group
// has Pods, only the volumes that those Pods use are considered.
func (g *group) missing() *volume {
	for _, v := range g.volumes {
		considered := v.used || len(g.pods) == 0
		if considered && v.state.Missing() {
			return v
		}
	}
	return nil
}
