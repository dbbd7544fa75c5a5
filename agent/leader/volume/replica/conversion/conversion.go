// Package conversion converts a directory to a mirrored volume, or back.
//
// A conversion is a move into the other kind of volume on the same node. Both kinds exist while it
// runs, and Ownership.Mirrored says which has the data. The flag changes in one transaction, after
// the owner has reported that the new volume is complete and durable. The owner retires the old
// data only when it sees that transaction.
package conversion

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/mirrors"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/damage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// A Converter starts and advances conversions in one pass.
type Converter struct {
	View *view.View
	Txn  *txn.Txn

	Pods      Pods
	Placement Placement
	Records   Records
}

// Pods stops Pods; see package pods.
type Pods interface {
	StopForMove(g *model.Group) error
}

// Placement chooses the nodes of replicas; see package placement.
type Placement interface {
	BestNode(v *model.Volume, hasRoom func(*model.Node) bool) *model.Node
}

// Records reads and changes mirror records; see package mirrors.
type Records interface {
	MayHaveUnknownMirrors() bool
	NewRecord(v *model.Volume, mirrorNodes []string) mirrorstate.Record
	Read(v *model.Volume)
}

// Request starts converting a volume of the move group g, or cancels a conversion in the
// other direction.
func (c *Converter) Request(v *model.Volume, g *model.Group, to storage.Conversion) error {
	wantMirrored := to == storage.ToMirrored
	if v.Ownership.Mirrored == wantMirrored {
		v.State.AwaitsMirror = false
		if v.Move.Converts() {
			c.cancelConversion(v, "a user requested the opposite")
		}
		return nil
	}
	if v.Move.Converts() {
		return nil
	}

	if err := c.checkConvertible(v, g); err != nil {
		return err
	}
	if problem := c.damageOf(v); problem != "" {
		return refuse.Errorf(damage.Hint(v.Claim.Namespace, v.Claim.Name), "%s", problem)
	}
	if !v.Ownership.Mirrored {
		v.SetThin(true, c.newDeviceSize(v))
		if err := c.checkRoomForMirrors(v); err != nil {
			return err
		}
	}
	c.startConversion(v, to)
	return nil
}

// checkConvertible makes the checks that apply to both directions.
func (c *Converter) checkConvertible(v *model.Volume, g *model.Group) error {
	moving := func(other *model.Volume) bool { return other.Move != nil && !other.Move.Converts() }

	switch {
	case core.IsEphemeralClaim(v.Claim):
		return refuse.Errorf("set storageClassName in the Pod's volumeClaimTemplate",
			"%s is deleted with its Pod", v.ClaimName())
	case v.Ownership.New:
		return refuse.Errorf("start a Pod that uses the claim, and try again",
			"%s has no data yet", v.ClaimName())
	case v.State.Missing():
		return refuse.Errorf(refuse.FailoverHint(v),
			"node %s no longer has the data for %s", v.Owner(), v.ClaimName())
	case !c.View.IsReady(v.Owner()):
		return refuse.Errorf(`run "skein node ls" to check the nodes`,
			"node %s has the data of %s but is not ready", v.Owner(), v.ClaimName())
	case slices.ContainsFunc(g.Volumes, moving):
		return refuse.Errorf("wait for the move or the drain to finish",
			"the data of %s is being moved", v.ClaimName())
	case v.State.Reverting():
		return refuse.Errorf("wait for the revert to finish", "%s is being reverted", v.ClaimName())
	}
	return checkNoSnapshots(v)
}

// damageOf returns why damage keeps a mirrored volume from becoming a directory, or "". A directory has
// no checksums, so the damage would pass for good data.
func (c *Converter) damageOf(v *model.Volume) string {
	if !v.Ownership.Mirrored || !c.View.Confirmed(v) {
		return ""
	}

	report, _ := c.View.Reports.Primary(v)
	if affected := report.Results.Affected; affected.AffectsData() {
		return v.ClaimName() + " has " + affected.Summary() + ", which a directory would hide"
	}
	return ""
}

// checkRoomForMirrors checks that there is disk space to mirror a directory whose owner is ready.
func (c *Converter) checkRoomForMirrors(v *model.Volume) error {
	size := v.Reservation()
	sizeText := resource.NewQuantity(size, resource.BinarySI).String()
	if v.Thin() {
		sizeText = bytesize.Binary(size)
	}

	if !c.View.Nodes[v.Owner()].FitsImage(v, size) {
		return refuse.Errorf("free up disk space, or move the volume to another node",
			"node %s has less than the %s of free disk space that a mirrored volume %s for %s",
			v.Owner(), sizeText, needsOrReserves(v), v.ClaimName())
	}

	needsMirror := storage.DesiredReplicas(v.Claim) > 0 && c.View.CanMirror()
	if needsMirror && len(c.mirrorNodes(v)) == 0 {
		return refuse.Errorf("free up disk space, or add a node",
			"no other node is available and has %s of free disk space for a mirror of %s",
			sizeText, v.ClaimName())
	}
	return nil
}

// needsOrReserves returns the verb for a volume's use of disk space, for messages.
func needsOrReserves(v *model.Volume) string {
	if v.Thin() {
		return "needs"
	}
	return "reserves"
}

// mirrorNodes chooses the nodes for the mirrors of a directory. It prefers those with its replicas.
func (c *Converter) mirrorNodes(v *model.Volume) []string {
	desired := storage.DesiredReplicas(v.Claim)
	if desired == 0 || !c.View.CanMirror() {
		return nil
	}

	size := v.Reservation()
	hasRoom := func(n *model.Node) bool { return n.FitsImage(v, size) }

	candidates := model.ReplicaNodes(v.Replicas)
	if best := c.Placement.BestNode(v, hasRoom); best != nil {
		candidates = append(candidates, best.Name)
	}

	var chosen []string
	for _, name := range candidates {
		n := c.View.Nodes[name]
		if n != nil && n.Available() && n.MirrorObstacle == "" && hasRoom(n) && len(chosen) < desired {
			chosen = append(chosen, name)
		}
	}
	return chosen
}

func (c *Converter) startConversion(v *model.Volume, to storage.Conversion) {
	v.Move = &storage.VolumeMove{
		To:      v.Owner(),
		Since:   c.View.Now.UTC().Truncate(time.Millisecond),
		Convert: to,
	}
	v.State.ConversionProblem = ""
	c.Txn.Event(v, corev1.EventTypeNormal, "VolumeConverts",
		"converting the data to a "+string(to)+" volume; the Pods keep running until the final copy")
}

// Advance advances the conversion of a volume.
func (c *Converter) Advance(v *model.Volume) error {
	// Restart the conversion of restored data if a failover or a deletion has interrupted it.
	if v.State.AwaitsMirror && v.Move == nil && v.Claim != nil {
		c.DropMirror(v)
		c.startConversion(v, storage.ToMirrored)
		v.Move.Stopping = true
	}
	if !v.Move.Converts() {
		return nil
	}
	if v.Claim == nil {
		c.cancelConversion(v, "the claim was deleted")
		return nil
	}

	c.restartIfResized(v)
	c.chooseRestoredKind(v)
	if !v.Move.Converts() {
		return nil
	}

	progress, problem := c.checkConversion(v)
	if problem != "" {
		c.failConversion(v, problem)
		return nil
	}

	v.Move.Percent = progress.Percent
	v.Move.Problem = ""
	return c.advanceConversion(v, progress)
}

// advanceConversion stops the Pods once the first copy is ready, and finishes the conversion once
// they are deleted and the final copy is done.
func (c *Converter) advanceConversion(v *model.Volume, progress storage.ConversionProgress) error {
	if !v.Move.Stopping {
		return c.stopForConversions(v)
	}

	g := model.GroupUsing([]*model.Volume{v})
	localPods := g.LocalPods()
	if slices.ContainsFunc(localPods, func(pod *cache.Pod) bool { return !pod.Deleting }) {
		return c.Pods.StopForMove(g)
	}
	if len(localPods) == 0 && progress.Done {
		c.finishConversion(v)
	}
	return nil
}

// restartIfResized starts a new attempt if the claim has grown since the mirrored volume into which
// it is copied was created.
func (c *Converter) restartIfResized(v *model.Volume) {
	if v.Ownership.Mirrored || !c.View.Confirmed(v) {
		return
	}
	if v.State.Mirror.Size != storage.MirrorSize(v.PV) {
		c.DropMirror(v)
		v.Move.Since = v.Move.Since.Add(time.Millisecond) // Since identifies the attempt
	}
}

// checkConversion returns the owner's report, and why the conversion cannot succeed, if so. It
// creates the mirror record if there is none.
func (c *Converter) checkConversion(v *model.Volume) (progress storage.ConversionProgress, problem string) {
	owner := v.Owner()
	switch {
	case c.View.IsLost(owner):
		return progress, "node " + owner + " is lost"
	case v.State.Missing():
		return progress, "node " + owner + " no longer has the data"
	case v.State.Mirror == nil && !v.Ownership.Mirrored:
		problem = c.createMirror(v)
		return progress, problem
	case !c.View.Confirmed(v):
		return progress, "the cluster was recovered"
	}

	report, _ := c.View.Reports.Primary(v)
	if report.Conversion.Since.Equal(v.Move.Since) {
		progress = report.Conversion
	}
	failing := progress.Problem != ""
	failingSince := c.Txn.TrackFailure(v.ID(), failing)

	switch damaged := c.damageOf(v); {
	case damaged != "":
		problem = damaged
	case report.Failed:
		problem = "node " + owner + " cannot store the mirrored volume: " + report.Problem
	case progress.Full && v.Ownership.Mirrored, report.Full && !v.Ownership.Mirrored:
		problem = "node " + owner + " does not have enough free disk space for a copy of the data"
	case progress.Full && v.Ownership.DeviceSize > 0:
		problem = progress.Problem // the disk is the limit, and not the claim
	case progress.Full:
		problem = "the data does not fit in " + v.PV.Spec.Capacity.Storage().String() +
			", which includes the file system's metadata; increase the claim's size"
	case failing && c.View.Now.Sub(failingSince) >= model.TransferFailureTimeout:
		problem = progress.Problem
	case failing:
		c.Txn.RequeueAfter(model.PlacementRetryInterval)
	}
	return progress, problem
}

// createMirror creates the record of the empty mirrored volume into which a directory is copied. It
// returns why it cannot.
func (c *Converter) createMirror(v *model.Volume) (problem string) {
	size := v.Reservation()
	if owner := c.View.Nodes[v.Owner()]; owner != nil && !owner.FitsImage(v, size) {
		return "node " + owner.Name + " has no room for the " + bytesize.Binary(size) + " that a mirrored volume " + needsOrReserves(v)
	}

	if c.Records.MayHaveUnknownMirrors() {
		c.Txn.RequeueAfter(mirrors.NewRecordRetryInterval)
		return ""
	}

	var former mirrorstate.Record
	if v.State.FormerMirror != nil {
		former = *v.State.FormerMirror
	}
	if newest, _ := c.View.Reports.NewestRecord(v.ID()); newest.After(former) {
		// A new record would replace that copy.
		return "node " + newest.PrimaryNode() + " has a mirrored copy of the volume " +
			"from before the cluster was recovered, which may have newer data"
	}

	// A node ignores records that are older than its copy's.
	record := c.Records.NewRecord(v, c.mirrorNodes(v))
	record.Generation = max(record.Generation, former.Generation)
	record.Revision = former.Revision + 1
	record.Epoch = former.Epoch + 1
	v.State.Mirror = mirrors.NewMirrorState(record)
	v.State.Mirror.Inherited = record.Generation - c.View.Generation()

	for _, member := range record.Members {
		if n := c.View.Nodes[member.Node]; n != nil {
			n.ReserveImage(v, size)
		}
	}
	return ""
}

func (c *Converter) finishConversion(v *model.Volume) {
	to := v.Move.Convert

	v.Ownership.Mirrored = to == storage.ToMirrored
	v.Ownership.Quarantined = ""
	v.Ownership.Leased = false
	v.Move = nil
	v.Replicas = nil
	v.State.AwaitsMirror = false
	if v.Ownership.Mirrored {
		v.Ownership.Generation++ // retires the directory
		c.Records.Read(v)
	}

	c.Txn.Event(v, corev1.EventTypeNormal, "VolumeConverted", "converted the data to a "+string(to)+" volume")
}

// failConversion cancels a conversion that cannot succeed. That of restored data is retried
// instead, because no Pod may use the data before it is mirrored.
func (c *Converter) failConversion(v *model.Volume, problem string) {
	if !v.State.AwaitsMirror {
		c.cancelConversion(v, problem)
		return
	}

	v.Move.Problem = problem
	text := fmt.Sprintf("cannot mirror the restored data: %s; "+
		`to use it as a directory, run "skein volume mirror %s -n %s --off"`,
		problem, v.Claim.Name, v.Claim.Namespace)
	c.Txn.WarnOnce(v, "ConversionFailed", text)
	c.Txn.RequeueAfter(model.PlacementRetryInterval)
}

// cancelConversion leaves the data in its old volume, where the Pods then start again.
func (c *Converter) cancelConversion(v *model.Volume, why string) {
	if v.Ownership.Mirrored && v.Move.Stopping {
		v.Ownership.Generation++ // retires the directory, if it was completed
	}
	c.Txn.Event(v, corev1.EventTypeWarning, "ConversionFailed",
		"canceled the conversion to a "+string(v.Move.Convert)+" volume: "+why)

	v.Move = nil
	v.State.ConversionProblem = why
	c.Txn.ClearFailure(v.ID())
}

// DropMirror discards the mirror record of a directory, so that the nodes remove their copies.
// After a recovery they keep them, because the store may have forgotten that the conversion
// finished.
func (c *Converter) DropMirror(v *model.Volume) {
	if c.View.Confirmed(v) {
		v.State.FormerMirror = &v.State.Mirror.Record
	}
	v.State.Mirror = nil
}

// checkNoSnapshots refuses to convert a mirrored volume whose snapshots a user may rely on.
func checkNoSnapshots(v *model.Volume) error {
	if !v.Ownership.Mirrored || v.State.Mirror == nil {
		return nil
	}

	for _, snapshot := range v.State.Mirror.Snapshots {
		// A retired copy outlives the conversion, and a volume that can be read has survived its resize.
		dispensable := snapshot.Reason == storage.SnapshotRetired || snapshot.Reason == storage.SnapshotBeforeResize
		dispensable = dispensable || snapshot.Reason == storage.SnapshotBeforeRelease
		dispensable = dispensable && !snapshot.KeptByUser()
		if !dispensable && snapshot.Phase != storage.SnapshotDeleted {
			return refuse.Errorf(refuse.DeleteSnapshotHint(v),
				"%s has snapshots, such as %s, and a directory cannot keep them", v.ClaimName(), snapshot.Name)
		}
	}
	return nil
}
