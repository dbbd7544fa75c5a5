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

func (v *volume) claimName() string {
	return v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name
}

// formGroups computes the consistency groups and records them in the volumes' states.
func (p *pass) formGroups() {
	byClaim := map[string]*volume{}
	byName := map[string]*volume{}
	for _, v := range p.volumes {
		v.group = &group{volumes: []*volume{v}}
		if v.Claim != nil {
			byClaim[v.claimName()] = v
			byName[v.Name] = v
		}
	}
	for _, pod := range p.podsWithClaims() {
		first := map[string]*volume{} // by owner
		for _, claim := range pod.Lasting() {
			v := byClaim[claim]
			if v == nil {
				continue
			}
			v.used = true
			if other := first[v.owner()]; other != nil {
				merge(other.group, v.group)
				continue
			}
			first[v.owner()] = v
			v.group.pods = append(v.group.pods, pod)
		}
	}
	for _, v := range p.volumes {
		if v.Claim == nil || v.used {
			continue
		}
		// An unused volume whose data is missing must not block volumes that still have their data.
		if peer := v.formerPeer(byName); !v.state.Missing() || peer.state.Missing() {
			merge(peer.group, v.group)
		}
	}
	for _, v := range p.volumes {
		v.state.Group = nil
		if len(v.group.volumes) > 1 {
			for _, member := range v.group.volumes {
				v.state.Group = append(v.state.Group, member.Name)
			}
		}
	}
}

// podsWithClaims returns the Pods that use or wait for persistent claims.
func (p *pass) podsWithClaims() (pods []*cache.Pod) {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	seen := map[string]bool{}
	for _, v := range p.volumes {
		if namespace := v.Spec.ClaimRef.Namespace; !seen[namespace] {
			seen[namespace] = true
			for _, pod := range p.Cache.ByNamespace[namespace].Sorted() {
				if len(pod.Lasting()) > 0 && (!pod.Finished() || pod.Node != "") {
					pods = append(pods, pod)
				}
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
	var first *volume
	for _, name := range v.state.Group {
		peer := byName[name]
		if peer == nil || peer.owner() != v.owner() {
			continue
		}
		if peer.used {
			return peer
		}
		if first == nil || first.state.Missing() && !peer.state.Missing() {
			first = peer
		}
	}
	return cmp.Or(first, v)
}

// merge moves the volumes and Pods of from into g.
func merge(g, from *group) {
	if g == from {
		return
	}
	for _, v := range from.volumes {
		v.group = g
	}
	g.volumes = append(g.volumes, from.volumes...)
	g.pods = append(g.pods, from.pods...)
	slices.SortFunc(g.volumes, func(a, b *volume) int { return strings.Compare(a.Name, b.Name) })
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
		related := other.group == v.group || len(other.group.pods) == 0 && other.state.Missing() == v.state.Missing() &&
			other.Spec.ClaimRef.Namespace == v.Spec.ClaimRef.Namespace
		if related && other.Claim != nil && other.owner() == v.owner() {
			g.volumes = append(g.volumes, other)
		}
	}
	return g
}

// movingWith returns the members of v's move group that take the next step of a move together with
// v. A volume becomes unused when a move stops its Pods. That must neither add other unused volumes
// to the move nor make the move wait for them.
func (p *pass) movingWith(v *volume) *group {
	return p.moveGroup(v).filter(func(other *volume) bool {
		if core.IsEphemeralClaim(other.Claim) || v.Move != nil && other.Move.Converts() {
			return false // ephemeral data stays, and a volume that joins later is left to its conversion
		}
		return other.group == v.group || sameStage(other.Move, v.Move)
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

// filter returns the group with only the volumes for which keep is true.
func (g *group) filter(keep func(*volume) bool) *group {
	return &group{volumes: slices.DeleteFunc(slices.Clone(g.volumes), func(v *volume) bool { return !keep(v) }), pods: g.pods}
}

// localPods returns the group's Pods that are bound to its owner.
func (g *group) localPods() []*cache.Pod {
	return slices.DeleteFunc(slices.Clone(g.pods), func(p *cache.Pod) bool { return p.Node != g.volumes[0].owner() })
}

// names lists the claims in a group, for messages.
func (g *group) names() string {
	var out []string
	for _, v := range g.volumes {
		out = append(out, v.claimName())
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

// mixed reports whether a node's replicas of one consistency group are from different times. All
// volumes of g must have a replica on the node.
func (g *group) mixed(node string) bool {
	first := map[*group]*storage.VolumeReplica{}
	for _, v := range g.volumes {
		if v.own.Mirrored {
			continue // always newer than the replicas of directories
		}
		c := storage.ReplicaOn(v.Copies, node)
		if other := first[v.group]; other != nil && !other.At.Equal(c.At) {
			return true
		}
		first[v.group] = c
	}
	return false
}

// missing returns a volume of the group whose data is missing on its owner, or nil. If the group
// has Pods, only the volumes that those Pods use are considered.
func (g *group) missing() *volume {
	for _, v := range g.volumes {
		if v.state.Missing() && (v.used || len(g.pods) == 0) {
			return v
		}
	}
	return nil
}
