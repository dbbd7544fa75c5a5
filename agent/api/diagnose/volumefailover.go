package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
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

// ineffectiveFailover explains why a directory does not fail over automatically although its claim
// requests that, or returns "". The text follows the name of the claim.
func (dg *Diagnoser) ineffectiveFailover(v *corev1.PersistentVolume) string {
	own := storage.OwnershipOf(v)
	if _, requested := dg.copyAfter(v); !requested || own.New || own.Mirrored {
		return ""
	}
	if _, automatic := dg.automaticFailover(v); automatic {
		return ""
	}
	node, exists := dg.SharedNode(storage.VolumeNode(v))
	switch {
	case own.Leased:
		return "does not fail over automatically: set " + storage.AnnotationOnNodeLoss + " on the other claims that its Pods use"
	case !exists || core.NodeStatus(node) != "Ready":
		return "does not fail over automatically, because its Pods had no lease when the node went down and may still be running on " +
			storage.VolumeNode(v) + "; " + storage.AnnotationOnNodeLoss + " takes effect when that node is back"
	}
	return "does not fail over automatically yet: node " + node.Name + " has not confirmed that the Pods run under a lease; if this lasts, restart the Pods"
}

// directories returns the managed volumes that are not mirrored and whose claims exist.
func (dg *Diagnoser) directories() (out []*corev1.PersistentVolume, err error) {
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		v, err := object.Shared[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		if _, released := storage.KeptUntil(v); !released && storage.IsManaged(v) && v.Spec.ClaimRef != nil && !storage.OwnershipOf(v).Mirrored {
			out = append(out, v)
		}
	}
	return out, nil
}

// failoverNotes returns a note for each directory that would not fail over as a user would expect
// from its replica or its annotations.
func (dg *Diagnoser) failoverNotes() (notes []string, err error) {
	volumes, err := dg.directories()
	var noted []string // volumes whose group has a note
	for _, v := range volumes {
		if slices.Contains(noted, v.Name) {
			continue
		}
		claim := backend.ClaimOf(v)
		recorded := dg.VolumeState(v)
		note := dg.ineffectiveFailover(v)
		if recorded.FailoverProblem != "" && dg.lostData(v) == "" { // otherwise lostData reports it
			note = "cannot fail over: " + recorded.FailoverProblem
		}
		if note != "" {
			notes = append(notes, fmt.Sprintf("persistentvolumeclaim %s/%s %s", claim.Namespace, claim.Name, note))
			noted = append(noted, recorded.Group...)
		}
	}
	return notes, err
}

// addDirectoryFailovers adds a note and a notice for each recent failover of directories.
func (dg *Diagnoser) addDirectoryFailovers(o *Overview) error {
	volumes, err := dg.directories()
	var past directoryFailovers
	for _, v := range volumes {
		if f := dg.VolumeState(v).Failover; f != nil && dg.Cfg.Now().Sub(f.At) <= failoverNoteAge {
			past.add(backend.ClaimOf(v), f)
		}
	}
	for _, f := range past {
		text := f.String()
		o.Notes = append(o.Notes, text)
		if dg.Cfg.Now().Sub(f.At) < noticeAge {
			p := objectProblem(f.claims[0], fmt.Sprintf("failover:%d", f.At.UnixMilli()), text)
			p.Since = f.At
			p.Headline = lossHeadline(p.Namespace, f.From)
			o.Notices = append(o.Notices, p)
		}
	}
	return err
}

// A directoryFailover is the failover of claims in one namespace that lost the same writes.
type directoryFailover struct {
	*storage.VolumeFailover
	claims []state.Key
}

type directoryFailovers []*directoryFailover

func (all *directoryFailovers) add(claim state.Key, f *storage.VolumeFailover) {
	for _, other := range *all {
		if other.claims[0].Namespace == claim.Namespace && other.From == f.From && other.To == f.To && other.At.Equal(f.At) && other.LostAfter.Equal(f.LostAfter) {
			other.claims = append(other.claims, claim)
			return
		}
	}
	*all = append(*all, &directoryFailover{f, []state.Key{claim}})
}

// String describes the failover. The loss precedes the details, because a notification may be
// truncated.
func (f *directoryFailover) String() string {
	const maxListed = 3
	var names []string
	for _, claim := range f.claims[:min(len(f.claims), maxListed)] {
		names = append(names, claim.Namespace+"/"+claim.Name)
	}
	listed := strings.Join(names, ", ")
	if more := len(f.claims) - maxListed; more > 0 {
		listed += fmt.Sprintf(" and %d more", more)
	}
	loss := "an unknown number of writes were lost"
	if !f.LostAfter.IsZero() {
		loss = "any writes after " + formatTime(f.LostAfter) + " were lost"
	}
	return fmt.Sprintf("persistentvolumeclaim %s failed over from %s to %s, and %s; this happened at %s because %s", listed, f.From, f.To, loss, formatTime(f.At), f.Cause)
}

// explainFailovers describes the last failover of the directories that an object is or uses, and
// any automatic failover that is requested but not in effect.
func (dg *Diagnoser) explainFailovers(explanation *printer.Explanation, obj object.Object) {
	var claims []string
	switch o := obj.(type) {
	case *corev1.PersistentVolumeClaim:
		claims = []string{o.Name}
	case *corev1.Pod:
		claims = core.Claims(o)
	default:
		pods, _ := dg.PodsOwnedBy(obj.GetNamespace(), string(obj.GetUID())) // the rest of the explanation reports the error
		for _, pod := range pods {
			claims = append(claims, core.Claims(pod)...)
		}
	}
	slices.Sort(claims)
	var past directoryFailovers
	for _, claim := range slices.Compact(claims) {
		v := dg.SharedVolumeOf(obj.GetNamespace(), claim)
		if v == nil || !storage.IsManaged(v) || v.Spec.ClaimRef == nil {
			continue
		}
		if why := dg.ineffectiveFailover(v); why != "" {
			explanation.Add("failover", explanation.Now, "Automatic failover is not in effect", "persistentvolumeclaim/"+claim+" "+why)
		}
		if f := dg.VolumeState(v).Failover; f != nil && explanation.Now.Sub(f.At) <= failoverNoteAge {
			past.add(backend.ClaimOf(v), f)
		}
	}
	for _, f := range past {
		explanation.Add("failover", f.At, "The volume failed over to a replica", f.String())
	}
}
