package replica

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// longLost is how long a node has to be lost, or unable to keep a copy, until another node gets
// one: a reboot and a repair are shorter, and to send all data again costs more than they do.
const longLost = 30 * time.Minute

// A node is one that may keep copies.
type node struct {
	name  string
	zone  string
	ready bool
	taken bool // it is to get nothing new: cordoned, about to go, or its disk is full
	// lost is how long it has been away, as this leader knows; 0 while it is there.
	lost time.Duration
	free int64 // bytes of its disk, as far as is known
	kept int   // copies that it has in this pass
}

func (p *pass) readNodes() {
	p.nodes = map[string]*node{}
	p.Cache.Lock()
	defer p.Cache.Unlock()
	for name, n := range p.Cache.Nodes {
		out := &node{
			name: name, zone: n.Place.Zone, ready: n.Place.Ready, free: n.Place.Disk,
			taken: n.Place.Cordoned || n.Place.Leaving || n.Place.Unfit || n.Place.Slow,
		}
		if !out.ready {
			out.lost = max(time.Since(n.Since), time.Nanosecond)
		}
		p.nodes[name] = out
	}
	if p.cfg.DiskUsed == nil {
		return
	}
	for name, n := range p.nodes {
		if used, known := p.cfg.DiskUsed(name); known {
			n.free = int64(float64(n.free) * max(0, 1-used))
		}
	}
}

// assign updates the assignment of each node. While there are volumes every node gets one, even if
// it is empty, because only then does a node remove replicas that are not listed.
func (p *pass) assign() error {
	here := map[string]map[string]storage.NodeVolume{}
	tell := func(node, id string, v storage.NodeVolume) {
		if here[node] == nil {
			here[node] = map[string]storage.NodeVolume{}
		}
		here[node][id] = v
	}
	for _, v := range p.volumes {
		known := storage.NodeVolume{
			Claim: v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name, Generation: storage.VolumeGeneration(v.PersistentVolume),
			Size: v.Spec.Capacity.Storage().Value(),
		}
		kept := known
		kept.Owner = v.owner()
		for _, c := range v.Copies {
			tell(c.Node, v.id(), kept)
			if v.sends(c) {
				known.Copies = append(known.Copies, c.Node)
			}
			if c.Lost {
				known.Lost = append(known.Lost, c.Node)
			}
		}
		if len(v.state.Group) > 0 {
			known.Group, known.New = v.state.Group[0], v.Annotations[storage.AnnotationVolumeNew] != ""
		}
		if v.Move != nil && v.Move.To != "" {
			known.Move = v.Move
		}
		p.keepAsides(v, here, kept, tell)
		known.Aside = v.Annotations[storage.AnnotationVolumeFrom]
		tell(v.owner(), v.id(), known)
	}
	if err := p.removeCopies(tell); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(p.nodes)) {
		if len(p.volumes) == 0 && !p.mayHaveAssignment(name) {
			continue
		}
		ops, err := object.UpdateVolumeAssignment(p.Store, p.Format(), name, func(a *storage.VolumeAssignment) {
			if len(p.volumes) > 0 || a.Volumes != nil {
				a.Volumes = map[string]storage.NodeVolume{}
				maps.Copy(a.Volumes, here[name])
			}
		})
		if err != nil {
			return err
		}
		p.ops = append(p.ops, ops...)
	}
	return nil
}

// mayHaveAssignment saves decoding every Node in a cluster that never had volumes.
func (p *pass) mayHaveAssignment(node string) bool {
	if _, ok := p.Store.Get(state.Key{Kind: object.KindVolumeAssignment, Name: node}); ok {
		return true
	}
	row, ok := p.Store.Get(state.Key{Kind: object.KindNode, Name: node})
	return ok && object.MayHave(row, object.HintNodeVolumes)
}

// keepAsides tells the nodes with what earlier owners of a volume have left to keep that, while its
// owner is away for long.
func (p *pass) keepAsides(v *volume, here map[string]map[string]storage.NodeVolume, kept storage.NodeVolume, tell func(node, id string, v storage.NodeVolume)) {
	if !p.stranded(v) {
		return
	}
	for _, a := range v.state.Asides {
		if a.Node == v.owner() {
			continue
		}
		if told, is := here[a.Node][v.id()]; is {
			kept = told
		}
		kept.KeepAside = true
		tell(a.Node, v.id(), kept)
	}
}

// removeCopies tells nodes to remove the copies of data that is being removed.
func (p *pass) removeCopies(tell func(node, id string, v storage.NodeVolume)) error {
	for _, row := range p.Store.List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return err
		}
		if v.DeletionTimestamp == nil || !storage.IsOwnVolume(v) {
			continue
		}
		recorded, err := object.VolumeStateOf(p.Store, v)
		if err != nil {
			return err
		}
		for _, c := range recorded.Copies {
			tell(c.Node, v.Spec.CSI.VolumeHandle, storage.NodeVolume{Generation: storage.VolumeGeneration(v), Remove: true})
		}
	}
	return nil
}
