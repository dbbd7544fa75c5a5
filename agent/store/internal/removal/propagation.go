package removal

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// setPropagation returns the write that gives an object the finalizer of a propagation policy, on
// which the garbage collector acts. It returns nil if the object needs no change.
func (p *Planner) setPropagation(row *state.Row, policy metav1.DeletionPropagation) (*logv1.Op, error) {
	var finalizer string
	switch policy {
	case metav1.DeletePropagationOrphan:
		finalizer = metav1.FinalizerOrphanDependents
	case metav1.DeletePropagationForeground:
		finalizer = metav1.FinalizerDeleteDependents
	case metav1.DeletePropagationBackground:
	case "":
		if row.Key.Kind == object.KindJob || row.Key.Kind == object.KindReplicationController {
			finalizer = metav1.FinalizerOrphanDependents // Kubernetes' default for these two kinds
		}
	default:
		return nil, reject.WithField("propagationPolicy", reject.Errorf(reject.Invalid, "use Background, Foreground or Orphan", "unknown propagation policy %q", policy))
	}
	if finalizer == "" && !object.HasFinalizers(row) || row.Key.Kind == object.KindEvent {
		return nil, nil
	}
	isPolicy := func(f string) bool {
		return f == metav1.FinalizerOrphanDependents || f == metav1.FinalizerDeleteDependents
	}
	return object.EditMeta(row, func(meta metav1.Object) bool {
		old := meta.GetFinalizers()
		if i := slices.IndexFunc(old, isPolicy); policy == "" && i >= 0 {
			finalizer = old[i]
		} else if policy == "" && meta.GetDeletionTimestamp() != nil {
			return false
		}
		next := slices.DeleteFunc(slices.Clone(old), func(f string) bool { return isPolicy(f) && f != finalizer })
		if finalizer != "" && !slices.Contains(next, finalizer) {
			next = append(next, finalizer)
		}
		meta.SetFinalizers(next)
		if set, ok := meta.(*appsv1.StatefulSet); ok && finalizer == metav1.FinalizerOrphanDependents && apps.DeletesClaims(set) {
			// The claims are dependents too, although they have no owner reference.
			set.Spec.PersistentVolumeClaimRetentionPolicy.WhenDeleted = appsv1.RetainPersistentVolumeClaimRetentionPolicyType
			return true
		}
		return !slices.Equal(old, next)
	})
}
