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
	"github.com/skein-dev/skein/internal/storage/damage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// A conversion is a move into the other kind of volume on the same node. Both kinds exist while it
// runs, and Ownership.Mirrored says which has the data. The flag changes in one transaction, after
// the owner has reported that the new volume is complete and durable. The owner retires the old
// data only when it sees that transaction.

// Convert starts converting a claim's volume, or cancels a conversion in the other direction. It
// does nothing if the volume already is, or is becoming, of that kind.
func (c *Controller) Convert(ctx context.Context, claim state.Key, to storage.Conversion) error {
	return c.handleRequest(ctx, claim, func(p *pass, v *volume, g *group) error {
		if t := p.trialOf(g.volumes...); t != nil { // even a stuck trial needs its snapshots
			return refuse(t.Hint(), "%s", t.Reason())
		}
		return p.requestConversion(v, g, to)
	})
}

func (p *pass) requestConversion(v *volume, g *group, to storage.Conversion) error {
	wantMirrored := to == storage.ToMirrored
	if v.ownership.Mirrored == wantMirrored {
		v.state.AwaitsMirror = false
		if v.move.Converts() {
			p.cancelConversion(v, "a user requested the opposite")
		}
		return nil
	}
	if v.move.Converts() {
		return nil
	}

	if err := p.checkConvertible(v, g); err != nil {
		return err
	}
	if problem := p.damageOf(v); problem != "" {
		return refuse(damage.Hint(v.claim.Namespace, v.claim.Name), "%s", problem)
	}
	if !v.ownership.Mirrored {
		v.setThin(true, p.newDeviceSize(v))
		if err := p.checkRoomForMirrors(v); err != nil {
			return err
		}
	}
	p.startConversion(v, to)
	return nil
}

// checkConvertible makes the checks that apply to both directions.
func (p *pass) checkConvertible(v *volume, g *group) error {
	moving := func(other *volume) bool { return other.move != nil && !other.move.Converts() }

	switch {
	case core.IsEphemeralClaim(v.claim):
		return refuse("set storageClassName in the Pod's volumeClaimTemplate",
			"%s is deleted with its Pod", v.claimName())
	case v.ownership.New:
		return refuse("start a Pod that uses the claim, and try again",
			"%s has no data yet", v.claimName())
	case v.state.Missing():
		return refuse(failoverHint(v),
			"node %s no longer has the data for %s", v.owner(), v.claimName())
	case !p.isReady(v.owner()):
		return refuse(`run "skein node ls" to check the nodes`,
			"node %s has the data of %s but is not ready", v.owner(), v.claimName())
	case slices.ContainsFunc(g.volumes, moving):
		return refuse("wait for the move or the drain to finish",
			"the data of %s is being moved", v.claimName())
	case v.state.Reverting():
		return refuse("wait for the revert to finish", "%s is being reverted", v.claimName())
	}
	return v.checkNoSnapshots()
}

// damageOf returns why damage keeps a mirrored volume from becoming a directory, or "". A directory has
// no checksums, so the damage would pass for good data.
func (p *pass) damageOf(v *volume) string {
	if !v.ownership.Mirrored || !p.ctrl.confirmed(v) {
		return ""
	}

	report, _ := p.reports.primary(v)
	if affected := report.Results.Affected; affected.AffectsData() {
		return v.claimName() + " has " + affected.Summary() + ", which a directory would hide"
	}
	return ""
}

// checkRoomForMirrors checks that there is disk space to mirror a directory whose owner is ready.
func (p *pass) checkRoomForMirrors(v *volume) error {
	size := v.reservation()
	sizeText := resource.NewQuantity(size, resource.BinarySI).String()
	if v.thin() {
		sizeText = bytesize.Binary(size)
	}

	if !p.nodes[v.owner()].fitsImage(v, size) {
		return refuse("free up disk space, or move the volume to another node",
			"node %s has less than the %s of free disk space that a mirrored volume %s for %s",
			v.owner(), sizeText, v.needsOrReserves(), v.claimName())
	}

	needsMirror := storage.DesiredReplicas(v.claim) > 0 && p.canMirror()
	if needsMirror && len(p.mirrorNodes(v)) == 0 {
		return refuse("free up disk space, or add a node",
			"no other node is available and has %s of free disk space for a mirror of %s",
			sizeText, v.claimName())
	}
	return nil
}

// needsOrReserves returns the verb for a volume's use of disk space, for messages.
func (v *volume) needsOrReserves() string {
	if v.thin() {
		return "needs"
	}
	return "reserves"
}

// mirrorNodes chooses the nodes for the mirrors of a directory. It prefers those with its replicas.
func (p *pass) mirrorNodes(v *volume) []string {
	desired := storage.DesiredReplicas(v.claim)
	if desired == 0 || !p.canMirror() {
		return nil
	}

	size := v.reservation()
	hasRoom := func(n *node) bool { return n.fitsImage(v, size) }

	candidates := replicaNodes(v.replicas)
	if best := p.bestNode(v, hasRoom); best != nil {
		candidates = append(candidates, best.name)
	}

	var chosen []string
	for _, name := range candidates {
		n := p.nodes[name]
		if n != nil && n.available() && n.mirrorObstacle == "" && hasRoom(n) && len(chosen) < desired {
			chosen = append(chosen, name)
		}
	}
	return chosen
}

func (p *pass) startConversion(v *volume, to storage.Conversion) {
	v.move = &storage.VolumeMove{
		To:      v.owner(),
		Since:   p.now.UTC().Truncate(time.Millisecond),
		Convert: to,
	}
	v.state.ConversionProblem = ""
	p.event(v, corev1.EventTypeNormal, "VolumeConverts",
		"converting the data to a "+string(to)+" volume; the Pods keep running until the final copy")
}

// convert advances the conversion of a volume.
func (p *pass) convert(v *volume) error {
	// Restart the conversion of restored data if a failover or a deletion has interrupted it.
	if v.state.AwaitsMirror && v.move == nil && v.claim != nil {
		p.dropMirror(v)
		p.startConversion(v, storage.ToMirrored)
		v.move.Stopping = true
	}
	if !v.move.Converts() {
		return nil
	}
	if v.claim == nil {
		p.cancelConversion(v, "the claim was deleted")
		return nil
	}

	p.restartIfResized(v)
	p.chooseRestoredKind(v)
	if !v.move.Converts() {
		return nil
	}

	progress, problem := p.checkConversion(v)
	if problem != "" {
		p.failConversion(v, problem)
		return nil
	}

	v.move.Percent = progress.Percent
	v.move.Problem = ""
	return p.advanceConversion(v, progress)
}

// advanceConversion stops the Pods once the first copy is ready, and finishes the conversion once
// they are deleted and the final copy is done.
func (p *pass) advanceConversion(v *volume, progress storage.ConversionProgress) error {
	if !v.move.Stopping {
		return p.stopForConversions(v)
	}

	g := groupUsing([]*volume{v})
	localPods := g.localPods()
	if slices.ContainsFunc(localPods, func(pod *cache.Pod) bool { return !pod.Deleting }) {
		return p.stopPods(g)
	}
	if len(localPods) == 0 && progress.Done {
		p.finishConversion(v)
	}
	return nil
}

// restartIfResized starts a new attempt if the claim has grown since the mirrored volume into which
// it is copied was created.
func (p *pass) restartIfResized(v *volume) {
	if v.ownership.Mirrored || !p.ctrl.confirmed(v) {
		return
	}
	if v.state.Mirror.Size != storage.MirrorSize(v.pv) {
		p.dropMirror(v)
		v.move.Since = v.move.Since.Add(time.Millisecond) // Since identifies the attempt
	}
}

// checkConversion returns the owner's report, and why the conversion cannot succeed, if so. It
// creates the mirror record if there is none.
func (p *pass) checkConversion(v *volume) (progress storage.ConversionProgress, problem string) {
	owner := v.owner()
	switch {
	case p.isLost(owner):
		return progress, "node " + owner + " is lost"
	case v.state.Missing():
		return progress, "node " + owner + " no longer has the data"
	case v.state.Mirror == nil && !v.ownership.Mirrored:
		problem = p.createMirror(v)
		return progress, problem
	case !p.ctrl.confirmed(v):
		return progress, "the cluster was recovered"
	}

	report, _ := p.reports.primary(v)
	if report.Conversion.Since.Equal(v.move.Since) {
		progress = report.Conversion
	}
	failing := progress.Problem != ""
	failingSince := p.trackFailure(v.id(), failing)

	switch damaged := p.damageOf(v); {
	case damaged != "":
		problem = damaged
	case report.Failed:
		problem = "node " + owner + " cannot store the mirrored volume: " + report.Problem
	case progress.Full && v.ownership.Mirrored, report.Full && !v.ownership.Mirrored:
		problem = "node " + owner + " does not have enough free disk space for a copy of the data"
	case progress.Full && v.ownership.DeviceSize > 0:
		problem = progress.Problem // the disk is the limit, and not the claim
	case progress.Full:
		problem = "the data does not fit in " + v.pv.Spec.Capacity.Storage().String() +
			", which includes the file system's metadata; increase the claim's size"
	case failing && p.now.Sub(failingSince) >= transferFailureTimeout:
		problem = progress.Problem
	case failing:
		p.requeueAfter(placementRetryInterval)
	}
	return progress, problem
}

// createMirror creates the record of the empty mirrored volume into which a directory is copied. It
// returns why it cannot.
func (p *pass) createMirror(v *volume) (problem string) {
	size := v.reservation()
	if owner := p.nodes[v.owner()]; owner != nil && !owner.fitsImage(v, size) {
		return "node " + owner.name + " has no room for the " + bytesize.Binary(size) + " that a mirrored volume " + v.needsOrReserves()
	}

	if p.mayHaveUnknownMirrors() {
		p.requeueAfter(newRecordRetryInterval)
		return ""
	}

	var former mirrorstate.Record
	if v.state.FormerMirror != nil {
		former = *v.state.FormerMirror
	}
	if newest, _ := p.reports.newestRecord(v.id()); newest.After(former) {
		// A new record would replace that copy.
		return "node " + newest.PrimaryNode() + " has a mirrored copy of the volume " +
			"from before the cluster was recovered, which may have newer data"
	}

	// A node ignores records that are older than its copy's.
	record := p.newRecord(v, p.mirrorNodes(v))
	record.Generation = max(record.Generation, former.Generation)
	record.Revision = former.Revision + 1
	record.Epoch = former.Epoch + 1
	v.state.Mirror = newMirrorState(record)
	v.state.Mirror.Inherited = record.Generation - p.ctrl.generation()

	for _, member := range record.Members {
		if n := p.nodes[member.Node]; n != nil {
			n.reserveImage(v, size)
		}
	}
	return ""
}

func (p *pass) finishConversion(v *volume) {
	to := v.move.Convert

	v.ownership.Mirrored = to == storage.ToMirrored
	v.ownership.Quarantined = ""
	v.ownership.Leased = false
	v.move = nil
	v.replicas = nil
	v.state.AwaitsMirror = false
	if v.ownership.Mirrored {
		v.ownership.Generation++ // retires the directory
		p.readMirror(v)
	}

	p.event(v, corev1.EventTypeNormal, "VolumeConverted", "converted the data to a "+string(to)+" volume")
}

// failConversion cancels a conversion that cannot succeed. That of restored data is retried
// instead, because no Pod may use the data before it is mirrored.
func (p *pass) failConversion(v *volume, problem string) {
	if !v.state.AwaitsMirror {
		p.cancelConversion(v, problem)
		return
	}

	v.move.Problem = problem
	text := fmt.Sprintf("cannot mirror the restored data: %s; "+
		`to use it as a directory, run "skein volume mirror %s -n %s --off"`,
		problem, v.claim.Name, v.claim.Namespace)
	p.warnOnce(v, "ConversionFailed", text)
	p.requeueAfter(placementRetryInterval)
}

// cancelConversion leaves the data in its old volume, where the Pods then start again.
func (p *pass) cancelConversion(v *volume, why string) {
	if v.ownership.Mirrored && v.move.Stopping {
		v.ownership.Generation++ // retires the directory, if it was completed
	}
	p.event(v, corev1.EventTypeWarning, "ConversionFailed",
		"canceled the conversion to a "+string(v.move.Convert)+" volume: "+why)

	v.move = nil
	v.state.ConversionProblem = why
	delete(p.memory.failingSince, v.id())
}

// dropMirror discards the mirror record of a directory, so that the nodes remove their copies.
// After a recovery they keep them, because the store may have forgotten that the conversion
// finished.
func (p *pass) dropMirror(v *volume) {
	if p.ctrl.confirmed(v) {
		v.state.FormerMirror = &v.state.Mirror.Record
	}
	v.state.Mirror = nil
}

// conversion returns the instructions for the owner of a volume, or the zero value.
func (v *volume) conversion() storage.NodeConversion {
	if !v.move.Converts() {
		return storage.NodeConversion{}
	}
	return storage.NodeConversion{
		To:          v.move.Convert,
		Since:       v.move.Since,
		Stopping:    v.move.Stopping,
		Restored:    v.state.AwaitsMirror,
		Generation:  v.ownership.Generation,
		Quarantined: v.ownership.Quarantined,
	}
}

// converting returns a volume of the group that is being converted, or nil.
func (g *group) converting() *volume {
	for _, v := range g.volumes {
		if v.move.Converts() {
			return v
		}
	}
	return nil
}
