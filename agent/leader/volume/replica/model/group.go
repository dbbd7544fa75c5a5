package model

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A Group is a set of volumes with the same owner, and the Pods that use those volumes, on any
// node.
//
// A consistency group contains the volumes that Pods use together, directly or through other Pods.
// Its members are replicated to the same nodes, from a single freeze of the Pods. A volume that no
// Pod uses stays in its group, so that scaling to zero or the end of a Job does not dissolve the
// group.
type Group struct {
	Volumes []*Volume // sorted by name
	Pods    []*cache.Pod
}

// GroupOf returns a group of one volume, without Pods.
func GroupOf(v *Volume) *Group { return &Group{Volumes: []*Volume{v}} }

// FormGroups computes the consistency groups and records them in the volumes' states.
func FormGroups(volumes []*Volume, pods []*cache.Pod) {
	// A volume whose claim is deleted stays alone.
	byClaim := map[string]*Volume{}
	byName := map[string]*Volume{}
	for _, v := range volumes {
		v.Group = GroupOf(v)
		if v.Claim != nil {
			byClaim[v.ClaimName()] = v
			byName[v.PV.Name] = v
		}
	}

	for _, pod := range pods {
		groupVolumesOfPod(pod, byClaim)
	}

	for _, v := range volumes {
		if v.Claim == nil || v.Used {
			continue
		}
		peer := v.formerPeer(byName)
		if v.State.Missing() && !peer.State.Missing() {
			continue // an unused volume must not block volumes that still have their data
		}
		peer.Group.merge(v.Group)
	}

	for _, v := range volumes {
		v.State.Group = nil
		if len(v.Group.Volumes) > 1 {
			for _, member := range v.Group.Volumes {
				v.State.Group = append(v.State.Group, member.PV.Name)
			}
		}
	}
}

// groupVolumesOfPod marks a Pod's volumes as used, and merges the groups of those that have the
// same owner. It adds the Pod to each resulting group.
func groupVolumesOfPod(pod *cache.Pod, byClaim map[string]*Volume) {
	firstByOwner := map[string]*Volume{}
	for _, claim := range pod.Lasting() {
		v := byClaim[claim]
		if v == nil {
			continue
		}

		v.Used = true
		if first := firstByOwner[v.Owner()]; first != nil {
			first.Group.merge(v.Group)
			continue
		}
		firstByOwner[v.Owner()] = v
		v.Group.Pods = append(v.Group.Pods, pod)
	}
}

// formerPeer returns the volume whose group the unused volume v joins. Among the members of v's
// recorded group, it picks the first that is in use, or else the first whose data is not missing,
// or else the first. Joining only one member keeps v from tying together groups that have
// separated.
func (v *Volume) formerPeer(byName map[string]*Volume) *Volume {
	var best *Volume
	for _, name := range v.State.Group {
		peer := byName[name]
		if peer == nil || peer.Owner() != v.Owner() {
			continue
		}
		if peer.Used {
			return peer
		}
		if best == nil || (best.State.Missing() && !peer.State.Missing()) {
			best = peer
		}
	}
	return cmp.Or(best, v)
}

// merge moves the volumes and Pods of other into g.
func (g *Group) merge(other *Group) {
	if g == other {
		return
	}

	for _, v := range other.Volumes {
		v.Group = g
	}
	g.Volumes = append(g.Volumes, other.Volumes...)
	g.Pods = append(g.Pods, other.Pods...)
	slices.SortFunc(g.Volumes, func(a, b *Volume) int { return strings.Compare(a.PV.Name, b.PV.Name) })
}

// SameStage reports whether two moves have the same target and cause and have reached the same
// stage, or are both nil.
func SameStage(a, b *storage.VolumeMove) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.To == b.To && a.Drain == b.Drain && a.Stopping == b.Stopping
}

// Owner returns the owner of the group's volumes. The group must not be empty.
func (g *Group) Owner() string { return g.Volumes[0].Owner() }

// Contains reports whether v is in the group.
func (g *Group) Contains(v *Volume) bool { return slices.Contains(g.Volumes, v) }

// Filter returns the group with only the volumes for which keep is true. It keeps all Pods.
func (g *Group) Filter(keep func(*Volume) bool) *Group {
	filtered := &Group{Pods: g.Pods}
	for _, v := range g.Volumes {
		if keep(v) {
			filtered.Volumes = append(filtered.Volumes, v)
		}
	}
	return filtered
}

// InUse returns the group with only the volumes that Pods use.
func (g *Group) InUse() *Group {
	return g.Filter(func(v *Volume) bool { return v.Used })
}

// Directories returns the group's volumes that are not mirrored.
func (g *Group) Directories() []*Volume {
	return g.Filter(func(v *Volume) bool { return !v.Ownership.Mirrored }).Volumes
}

// LocalPods returns the group's Pods that are bound to its owner.
func (g *Group) LocalPods() []*cache.Pod {
	var local []*cache.Pod
	for _, pod := range g.Pods {
		if pod.Node == g.Owner() {
			local = append(local, pod)
		}
	}
	return local
}

// Names lists the claims in a group, for messages.
func (g *Group) Names() string {
	var names []string
	for _, v := range g.Volumes {
		names = append(names, v.ClaimName())
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// Mixed reports whether a node's replicas of one consistency group are from different times. All
// volumes of g must have a replica on the node.
func (g *Group) Mixed(node string) bool {
	seen := map[*Group]*storage.VolumeReplica{} // one replica of each consistency group
	for _, v := range g.Volumes {
		if v.Ownership.Mirrored {
			continue // always newer than the replicas of directories
		}

		replica := v.ReplicaOn(node)
		if other := seen[v.Group]; other != nil && !other.At.Equal(replica.At) {
			return true
		}
		seen[v.Group] = replica
	}
	return false
}

// Missing returns a volume of the group whose data is missing on its owner, or nil. If the group
// has Pods, only the volumes that those Pods use are considered.
func (g *Group) Missing() *Volume {
	for _, v := range g.Volumes {
		considered := v.Used || len(g.Pods) == 0
		if considered && v.State.Missing() {
			return v
		}
	}
	return nil
}

// Converting returns a volume of the group that is being converted, or nil.
func (g *Group) Converting() *Volume {
	for _, v := range g.Volumes {
		if v.Move.Converts() {
			return v
		}
	}
	return nil
}

// FailoverDelay returns how long after the loss of its owner a group fails over, or else a
// directory that does not fail over automatically.
func (g *Group) FailoverDelay() (longest time.Duration, manual *Volume) {
	for _, v := range g.Directories() {
		delay, enabled := storage.FailoverAfter(v.Claim)
		if !enabled || !v.Ownership.Leased {
			return 0, v
		}
		longest = max(longest, delay)
	}
	return longest, nil
}

// ReplicaTimes lists the time of each replica of a group on a node.
func (g *Group) ReplicaTimes(node string) string {
	var times []string
	for _, v := range g.Volumes {
		at := v.ReplicaOn(node).At.UTC().Format("2006-01-02 15:04:05.000 UTC")
		times = append(times, v.ClaimName()+": "+at)
	}
	return strings.Join(times, ", ")
}

// GroupUsing returns a group of volumes with only the Pods that use one of them.
func GroupUsing(volumes []*Volume) *Group {
	g := &Group{Volumes: volumes}
	for _, v := range volumes {
		for _, pod := range v.Group.Pods {
			if slices.Contains(pod.Lasting(), v.ClaimName()) && !slices.Contains(g.Pods, pod) {
				g.Pods = append(g.Pods, pod)
			}
		}
	}
	return g
}

// StartedPods returns the group's Pods that are bound to a node and have not finished.
func (g *Group) StartedPods() []*cache.Pod {
	isIdle := func(pod *cache.Pod) bool { return pod.Node == "" || pod.Finished() }
	return slices.DeleteFunc(slices.Clone(g.Pods), isIdle)
}

// Reverting returns a volume of the group that is being reverted, or nil.
func (g *Group) Reverting() *Volume {
	for _, v := range g.Volumes {
		if v.State.Reverting() {
			return v
		}
	}
	return nil
}
