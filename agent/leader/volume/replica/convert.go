package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/mirrorstate"
)

// A conversion is a move into the other kind of volume on the same node. Both kinds exist while it
// runs, and Ownership.Mirrored says which has the data. The flag changes in one transaction, after
// the owner has reported that the new volume is complete and durable. The owner retires the old
// data only when it sees that transaction.

// Convert starts converting a claim's volume, or cancels a conversion in the other direction. It
// does nothing if the volume already is, or is becoming, of that kind.
func (c *Controller) Convert(ctx context.Context, claim state.Key, to storage.Conversion) error {
	if c.Format() < storage.FormatMirrored {
		return refuse(`upgrade every node first; "skein get nodes -o wide" shows their versions`, "a node runs an older version that does not support mirrored volumes")
	}
	return c.change(ctx, claim, func(p *pass, v *volume, g *group) error {
		if v.own.Mirrored == (to == storage.ToMirrored) {
			v.state.AwaitsMirror = false
			if v.Move.Converts() {
				p.cancelConversion(v, "a user requested the opposite")
			}
			return nil
		}
		if v.Move.Converts() {
			return nil
		}
		if err := p.checkConvertible(v, g); err != nil {
			return err
		}
		p.startConversion(v, to)
		return nil
	})
}

func (p *pass) checkConvertible(v *volume, g *group) error {
	owner := p.nodes[v.owner()]
	size := storage.MirrorSize(v.PersistentVolume)
	sizeText := resource.NewQuantity(size, resource.BinarySI).String()
	switch {
	case core.IsEphemeralClaim(v.Claim):
		return refuse("set storageClassName in the Pod's volumeClaimTemplate", "%s is deleted with its Pod", v.claimName())
	case v.own.New:
		return refuse("start a Pod that uses the claim, and try again", "%s has no data yet", v.claimName())
	case v.state.Missing():
		return refuse(failoverCommand(v), "node %s no longer has the data for %s", v.owner(), v.claimName())
	case owner == nil || !owner.ready:
		return refuse(`run "skein node ls" to check the nodes`, "node %s has the data of %s but is not ready", v.owner(), v.claimName())
	case slices.ContainsFunc(g.volumes, func(other *volume) bool { return other.Move != nil && !other.Move.Converts() }):
		return refuse("wait for the move or the drain to finish", "the data of %s is being moved", v.claimName())
	case v.own.Mirrored:
		return nil
	case owner.free < size:
		return refuse("free up disk space, or move the volume to another node", "node %s has less than the %s of free disk space that a mirrored volume reserves for %s", v.owner(), sizeText, v.claimName())
	case storage.DesiredReplicas(v.Claim) > 0 && len(p.nodes) >= storage.MinMirrorNodes && len(p.mirrorNodes(v)) == 0:
		return refuse("free up disk space, or add a node", "no other node is available and has %s of free disk space for a mirror of %s", sizeText, v.claimName())
	}
	return nil
}

// mirrorNodes chooses the nodes for the mirrors of a directory. It prefers those with its replicas.
func (p *pass) mirrorNodes(v *volume) (nodes []string) {
	want := storage.DesiredReplicas(v.Claim)
	size := storage.MirrorSize(v.PersistentVolume)
	if want == 0 || len(p.nodes) < storage.MinMirrorNodes {
		return nil
	}
	candidates := replicaNodes(v.Copies)
	if n := p.best(v); n != nil {
		candidates = append(candidates, n.name)
	}
	for _, name := range candidates {
		if n := p.nodes[name]; n != nil && n.ready && !n.unschedulable && n.free >= size && len(nodes) < want {
			nodes = append(nodes, name)
		}
	}
	return nodes
}

func (p *pass) startConversion(v *volume, to storage.Conversion) {
	v.Move = &storage.VolumeMove{To: v.owner(), Since: p.now.UTC().Truncate(time.Millisecond), Convert: to}
	v.state.ConversionProblem = ""
	p.event(v, corev1.EventTypeNormal, "VolumeConverts", "converting the data to a "+string(to)+" volume; the Pods keep running until the final copy")
}

// convert advances the conversion of a volume.
func (p *pass) convert(v *volume) error {
	if v.state.AwaitsMirror && v.Move == nil && v.Claim != nil { // it was interrupted by a failover or a deletion
		p.dropMirror(v)
		p.startConversion(v, storage.ToMirrored)
		v.Move.Stopping = true
	}
	if !v.Move.Converts() {
		return nil
	}
	if v.Claim == nil {
		p.cancelConversion(v, "the claim was deleted")
		return nil
	}
	progress, problem := p.conversionProgress(v)
	switch {
	case problem != "" && !v.state.AwaitsMirror:
		p.cancelConversion(v, problem)
		return nil
	case problem != "":
		v.Move.Problem = problem
		p.warnOnce(v, "ConversionFailed", fmt.Sprintf(`cannot mirror the restored data: %s; to use it as a directory, run "skein volume mirror %s -n %s --off"`, problem, v.Claim.Name, v.Claim.Namespace))
		p.after(placementRetryInterval)
		return nil
	}
	v.Move.Percent = progress.Percent
	v.Move.Problem = ""
	g := &group{volumes: []*volume{v}, pods: slices.DeleteFunc(slices.Clone(v.group.pods), func(pod *cache.Pod) bool {
		return !slices.Contains(pod.Lasting(), v.claimName())
	})}
	switch pods := g.localPods(); {
	case !v.Move.Stopping && progress.Ready:
		err := p.stopPods(g)
		if v.Move.Stopping && v.own.Mirrored {
			v.own.Generation++ // the new directory gets a generation that no other attempt has used
		}
		return err
	case v.Move.Stopping && slices.ContainsFunc(pods, func(pod *cache.Pod) bool { return !pod.Deleting }):
		return p.stopPods(g)
	case v.Move.Stopping && len(pods) == 0 && progress.Done:
		p.finishConversion(v)
	}
	return nil
}

// conversionProgress returns the owner's report, and why the conversion cannot succeed, if so. It
// creates the mirror record if there is none.
func (p *pass) conversionProgress(v *volume) (progress storage.ConversionProgress, problem string) {
	if !v.own.Mirrored && p.confirmed(v) && v.state.Mirror.Size != storage.MirrorSize(v.PersistentVolume) {
		p.dropMirror(v) // the claim has grown
		v.Move.Since = v.Move.Since.Add(time.Millisecond)
	}
	switch {
	case p.isLost(v.owner()):
		return progress, "node " + v.owner() + " is lost"
	case v.state.Missing():
		return progress, "node " + v.owner() + " no longer has the data"
	case v.state.Mirror == nil && !v.own.Mirrored:
		return progress, p.createMirror(v)
	case !p.confirmed(v):
		return progress, "the cluster was recovered"
	}
	report, _ := p.mirrorReport(v, v.state.Mirror.Member(v.state.Mirror.Primary))
	if report.Conversion.Since.Equal(v.Move.Since) {
		progress = report.Conversion
	}
	switch since := p.failingSince(v.id(), progress.Problem != ""); {
	case report.Failed:
		problem = "node " + v.owner() + " cannot store the mirrored volume: " + report.Problem
	case progress.Full && v.own.Mirrored:
		problem = "node " + v.owner() + " does not have enough free disk space for a copy of the data"
	case progress.Full:
		problem = "the data does not fit in " + v.Spec.Capacity.Storage().String() + ", which includes the file system's metadata; increase the claim's size"
	case progress.Problem != "" && p.now.Sub(since) >= transferFailureTimeout:
		problem = progress.Problem
	case progress.Problem != "":
		p.after(placementRetryInterval)
	}
	return progress, problem
}

// createMirror creates the record of the empty mirrored volume into which a directory is copied. It
// returns why it cannot.
func (p *pass) createMirror(v *volume) (problem string) {
	if p.generation() > 0 && !p.allMirrorsReported() {
		p.after(time.Second)
		return ""
	}
	var former mirrorstate.Record
	if v.state.FormerMirror != nil {
		former = *v.state.FormerMirror
	}
	if newest, _ := p.newestRecord(v.id()); newest.After(former) { // a new record would replace that copy
		return "node " + newest.PrimaryNode() + " has a mirrored copy of the volume from before the cluster was recovered, which may have newer data"
	}
	members := []mirrorstate.Member{{Image: p.UID(), Node: v.owner()}}
	for _, name := range p.mirrorNodes(v) {
		members = append(members, mirrorstate.Member{Image: p.UID(), Node: name})
	}
	r := mirrorstate.New(p.generation(), storage.MirrorSize(v.PersistentVolume), members...)
	// A node ignores records that are older than its copy's.
	r.Revision = former.Revision + 1
	r.Epoch = former.Epoch + 1
	v.state.Mirror = &storage.MirrorState{Record: r}
	return ""
}

func (p *pass) finishConversion(v *volume) {
	to := v.Move.Convert
	v.own.Mirrored = to == storage.ToMirrored
	v.own.Quarantined = ""
	v.own.Leased = false
	v.Move = nil
	v.Copies = nil
	v.state.AwaitsMirror = false
	if v.own.Mirrored {
		v.own.Generation++ // retires the directory
		p.readMirror(v)
	}
	p.event(v, corev1.EventTypeNormal, "VolumeConverted", "converted the data to a "+string(to)+" volume")
}

// cancelConversion leaves the data in its old volume, where the Pods then start again.
func (p *pass) cancelConversion(v *volume, why string) {
	if v.own.Mirrored && v.Move.Stopping {
		v.own.Generation++ // retires the directory, if it was completed
	}
	p.event(v, corev1.EventTypeWarning, "ConversionFailed", "canceled the conversion to a "+string(v.Move.Convert)+" volume: "+why)
	v.Move = nil
	v.state.ConversionProblem = why
	delete(p.failing, v.id())
}

// dropMirror discards the mirror record of a directory, so that the nodes remove their copies. After
// a recovery they keep them, because the store may have forgotten that the conversion finished.
func (p *pass) dropMirror(v *volume) {
	if p.confirmed(v) {
		v.state.FormerMirror = &v.state.Mirror.Record
	}
	v.state.Mirror = nil
}

// conversion returns the instructions for the owner of a volume, or the zero value.
func (v *volume) conversion() storage.NodeConversion {
	if !v.Move.Converts() {
		return storage.NodeConversion{}
	}
	return storage.NodeConversion{
		To: v.Move.Convert, Since: v.Move.Since, Stopping: v.Move.Stopping, Restored: v.state.AwaitsMirror,
		Generation: v.own.Generation, Quarantined: v.own.Quarantined,
	}
}

// converting returns a volume of the group that is being converted, or nil.
func (g *group) converting() *volume {
	if i := slices.IndexFunc(g.volumes, func(v *volume) bool { return v.Move.Converts() }); i >= 0 {
		return g.volumes[i]
	}
	return nil
}
