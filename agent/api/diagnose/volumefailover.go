package diagnose

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
)

// automaticFailover reports whether a volume fails over automatically, and how long after the loss
// of its node. Automatic failover requires copy-after on all claims in the volume's group, and Pods
// that run under leases.
func (dg *Diagnoser) automaticFailover(v *corev1.PersistentVolume) (after time.Duration, automatic bool) {
	if _, enabled := dg.copyAfter(v); !enabled {
		return 0, false
	}
	group, err := object.VolumeGroup(dg.Cfg.Consensus.Store(), v)
	if err != nil {
		return 0, false
	}
	pods, err := dg.Pods(v.Spec.ClaimRef.Namespace, "", nil)
	if err != nil {
		return 0, false
	}
	for _, member := range group {
		// Pending Pods count too: they replace the Pods of a lost node, and need all their claims.
		uses := func(p *corev1.Pod) bool { return slices.Contains(core.Claims(p), backend.ClaimOf(member).Name) }
		if member != v && !slices.ContainsFunc(pods, uses) {
			continue // an unused volume does not block the failover of the others
		}
		delay, enabled := dg.copyAfter(member)
		if !enabled || !storage.OwnershipOf(member).Leased {
			return 0, false
		}
		after = max(after, delay)
	}
	return after, true
}

// failoverNotes returns a note for each available volume that would not fail over as a user would
// expect from its replica or its annotations.
func (dg *Diagnoser) failoverNotes() (notes []string, err error) {
	var noted []string // volumes whose group has a note
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		_, released := storage.KeptUntil(v)
		if released || !storage.IsManaged(v) || v.Spec.ClaimRef == nil || slices.Contains(noted, v.Name) || dg.lostData(v) != "" {
			continue
		}
		if storage.OwnershipOf(v).Mirrored {
			continue // see addMirrors
		}
		claim, recorded := backend.ClaimOf(v), dg.VolumeState(v)
		_, requested := dg.copyAfter(v)
		_, automatic := dg.automaticFailover(v)
		var note string
		switch {
		case recorded.FailoverProblem != "":
			note = "cannot fail over: " + recorded.FailoverProblem
		case !requested || automatic || storage.OwnershipOf(v).New:
			continue
		case storage.OwnershipOf(v).Leased:
			note = "does not fail over automatically: set " + storage.AnnotationOnNodeLoss + " on the other claims that its Pods use"
		default:
			note = "does not fail over automatically until its Pods are restarted, because they started before " + storage.AnnotationOnNodeLoss + " was set"
		}
		notes = append(notes, fmt.Sprintf("persistentvolumeclaim %s/%s %s", claim.Namespace, claim.Name, note))
		noted = append(noted, recorded.Group...)
	}
	const limit = 5
	if more := len(notes) - limit; more > 1 {
		notes = append(notes[:limit], fmt.Sprintf("%d more claims have failover problems; for details, run \"skein explain pvc NAME\"", more))
	}
	return notes, nil
}
