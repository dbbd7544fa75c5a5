package replica

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/mirrorstate"
)

// A mirrored volume takes the same steps as a directory. Its primary is the owner, and its mirrors
// appear in volume.Copies, where a mirror in sync is a replica of the present moment. At the end of
// a pass, the mirror record is made to match.

// replaceMirrorAfter is how long a mirror must be lost or failing before another node gets a copy.
// It is long enough for a reboot.
const replaceMirrorAfter = 5 * time.Minute

// readMirror fills in the Copies of a mirrored volume.
func (p *pass) readMirror(v *volume) {
	v.Copies = nil
	if v.state.Mirror == nil {
		return
	}
	primary, _ := p.mirrorReport(v, v.state.Mirror.Member(v.state.Mirror.Primary))
	for _, m := range v.state.Mirror.Members {
		if m.Image == v.state.Mirror.Primary {
			continue
		}
		report, _ := p.mirrorReport(v, m)
		c := storage.VolumeReplica{Node: m.Node, Bytes: v.state.Mirror.Size, Problem: report.Problem}
		if m.InSync && !unusable(report) && p.confirmed(v) {
			c.At = p.now
			c.Problem = ""
		} else if i := slices.IndexFunc(primary.Mirrors, func(x mirrorstate.Mirror) bool { return x.Node == m.Node }); i >= 0 && c.Problem == "" {
			c.Problem = primary.Mirrors[i].Problem
		}
		c.Since = p.failingSince(m.Image, c.Problem != "")
		v.Copies = append(v.Copies, c)
	}
}

// unusable reports whether a copy has disqualified itself from becoming the primary.
func unusable(c storage.MirrorCopy) bool { return c.Failed || c.Blank && c.Record.Formatted }

// failingSince returns since when a copy has had a problem, in this term.
func (p *pass) failingSince(image string, failing bool) time.Time {
	if !failing {
		delete(p.failing, image)
	} else if p.failing[image].IsZero() {
		p.failing[image] = p.now
	}
	return p.failing[image]
}

// writeMirror makes the record of a mirrored volume match its Copies and its size.
func (p *pass) writeMirror(v *volume) {
	if v.state.Mirror == nil {
		// Only a volume that no node knows may start empty.
		if _, found := p.newestRecord(v.id()); found || !v.own.New || p.generation() > 0 && !p.allMirrorsReported() {
			p.after(time.Second)
			return
		}
		members := []mirrorstate.Member{{Image: p.UID(), Node: v.owner()}}
		for _, c := range v.Copies {
			members = append(members, mirrorstate.Member{Image: p.UID(), Node: c.Node})
		}
		v.state.Mirror = &storage.MirrorState{Record: mirrorstate.New(p.generation(), storage.MirrorSize(v.PersistentVolume), members...)}
	}
	if !p.confirmed(v) {
		return
	}
	r := v.state.Mirror.Grow(storage.MirrorSize(v.PersistentVolume))
	primary, _ := p.mirrorReport(v, r.Member(r.Primary))
	serving := primary.Epoch == r.Epoch && p.primaryProblem(v) == ""
	for _, m := range r.Members {
		// Unless the primary is serving, a mirror may be the last good copy.
		if m.Image != r.Primary && storage.ReplicaOn(v.Copies, m.Node) == nil && (serving || p.nodes[m.Node] == nil) {
			r = r.Remove(m.Image)
			delete(p.failing, m.Image)
		}
	}
	for _, c := range v.Copies {
		if r.On(c.Node).Image == "" {
			r = r.Add(p.UID(), c.Node)
		}
	}
	v.state.Mirror.Set(r, p.now)
}

// setPrimary changes the record of a mirrored volume, and makes its primary the owner.
func (p *pass) setPrimary(v *volume, r mirrorstate.Record) {
	v.state.Mirror.Set(r, p.now)
	p.setOwner(v, r.PrimaryNode())
	p.readMirror(v)
}

// handOver completes the move of a mirrored volume.
func (p *pass) handOver(v *volume) {
	if r, ok := v.state.Mirror.HandOver(v.state.Mirror.On(v.Move.To).Image); ok {
		p.setPrimary(v, r)
	}
}

// mirrorMoveState describes a mirrored volume for the next step of its move. Its target needs no
// final transfer, only the primary's confirmation that it has flushed everything.
func (p *pass) mirrorMoveState(v *volume, replica storage.VolumeReplica) moveVolume {
	mv := moveVolume{since: v.Move.Since, replica: replica}
	if !replica.At.IsZero() {
		primary, _ := p.mirrorReport(v, v.state.Mirror.Member(v.state.Mirror.Primary))
		stopped := primary.Released.Equal(v.Move.Since) && primary.Epoch == v.state.Mirror.Epoch
		mv.report = Report{At: replica.At, Move: v.Move.Since, Stopped: stopped}
	}
	return mv
}

// assignMirrors returns the copies of mirrored volumes by node and volume ID.
func (p *pass) assignMirrors() (map[string]map[string]storage.NodeMirror, error) {
	assigned := map[string]map[string]storage.NodeMirror{}
	set := func(pv *corev1.PersistentVolume, entry storage.NodeMirror) {
		entry.Claim = pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name
		for _, m := range entry.Record.Members {
			if assigned[m.Node] == nil {
				assigned[m.Node] = map[string]storage.NodeMirror{}
			}
			assigned[m.Node][pv.Spec.CSI.VolumeHandle] = entry
		}
	}
	for _, v := range p.volumes {
		if v.state.Mirror == nil {
			continue
		}
		images, err := p.runningImages(v.group)
		if err != nil {
			return nil, err
		}
		entry := storage.NodeMirror{Record: v.state.Mirror.Record, Conversion: v.conversion(), Images: images}
		if v.Move != nil && v.Move.Stopping && !v.Move.Converts() {
			entry.Release = v.Move.Since
		}
		set(v.PersistentVolume, entry)
	}
	p.anyMirrored.Store(len(assigned) > 0)
	err := p.forEachDeleted(func(pv *corev1.PersistentVolume, s *storage.VolumeState) {
		if s.Mirror != nil && pv.Spec.ClaimRef != nil {
			set(pv, storage.NodeMirror{Record: s.Mirror.Record, Remove: true})
		}
	})
	return assigned, err
}

// forEachDeleted calls visit for each managed volume whose data is being deleted.
func (p *pass) forEachDeleted(visit func(*corev1.PersistentVolume, *storage.VolumeState)) error {
	for _, row := range p.Store.List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return err
		}
		if v.DeletionTimestamp == nil || !storage.IsManaged(v) {
			continue
		}
		recorded, err := object.VolumeStateOf(p.Store, v)
		if err != nil {
			return err
		}
		visit(v, recorded)
	}
	return nil
}

// confirmed reports whether a mirrored volume has a record that no recovery can have undone.
func (c *Controller) confirmed(v *volume) bool {
	return v.state.Mirror != nil && v.state.Mirror.Generation >= c.generation()
}

func (c *Controller) generation() uint64 {
	if c.cfg.Generation == nil {
		return 0
	}
	return c.cfg.Generation()
}

// confirmMirror adopts the newest record that the nodes have stored, after the cluster was recovered
// or restored. The store may have forgotten that a mirror fell behind, so every copy that is in sync
// according to that record must have been heard from.
func (p *pass) confirmMirror(v *volume) error {
	if !v.own.Mirrored || p.confirmed(v) {
		return nil
	}
	r, found := p.newestRecord(v.id())
	if !found && v.state.Mirror == nil {
		return nil
	}
	if v.state.Mirror == nil {
		v.state.Mirror = &storage.MirrorState{}
	}
	if !r.After(v.state.Mirror.Record) {
		r = v.state.Mirror.Record
	}
	for _, m := range r.Members {
		if report, ok := p.mirrorReport(v, m); m.InSync && (!ok || report.Record.Revision == 0) {
			if v.state.Mirror.Revision == 0 {
				v.state.Mirror = nil
			}
			if time.Since(p.start) > reportTimeout {
				p.warnOnce(v, "FailoverImpossible", "the cluster was recovered, and node "+m.Node+" may have newer data; start that node, or "+forceCommand(v))
			}
			p.after(reportTimeout)
			return nil
		}
	}
	v.state.Mirror.Set(r.Confirm(max(r.Generation, p.generation())), p.now)
	v.own.New = v.own.New && !r.Formatted
	if r.PrimaryNode() != v.owner() {
		from := v.owner()
		p.dropPods(v.group, v.group.localPods())
		p.setOwner(v, r.PrimaryNode())
		p.event(v, corev1.EventTypeWarning, "DataFound", "now using the data on "+v.owner()+" because it is newer than that on "+from)
	}
	p.readMirror(v)
	return nil
}

// newestRecord returns the newest record of a volume that a node has reported.
func (c *Controller) newestRecord(id string) (newest mirrorstate.Record, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, node := range slices.Sorted(maps.Keys(c.mirrors)) {
		if r := c.mirrors[node][id].Record; r.After(newest) && r.On(node).Image != "" {
			newest = r
			found = true
		}
	}
	return newest, found
}

// allMirrorsReported is like allReported, for the copies of mirrored volumes.
func (p *pass) allMirrorsReported() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, n := range p.nodes {
		if _, reported := p.mirrors[name]; n.ready && !reported {
			return time.Since(p.start) > reportTimeout
		}
	}
	return true
}
