package claims

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// ReadWriteOnce limits a volume to one node, not to one Pod. A rolling update therefore runs the
// old and the new Pod on the same files. This happens even with maxSurge 0, while the old Pod
// terminates. Two writers corrupt most databases.

// WarnTwoWriters warns if two Pods of a Deployment would write to one claim. It checks a changed
// Deployment in the set, or a new claim that a stored Deployment uses.
func (ru *Rules) WarnTwoWriters(set *request.Set, i int) (out []string, err error) {
	if set.Out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	if set.Edited != nil {
		return ru.newTwoWriters(set.Edited, set.Out.Objects[i])
	}
	switch obj := set.Out.Objects[i].(type) {
	case *appsv1.Deployment:
		return ru.twoWriters(obj, set.Out.Objects)
	case *corev1.PersistentVolumeClaim:
		if set.Out.Results[i].Action != manifest.Created {
			return nil, nil
		}
		for _, row := range ru.Rows().List(object.KindDeployment, obj.Namespace, "") {
			d, err := object.Decode[appsv1.Deployment](row)
			if err != nil {
				return nil, err
			}
			if slices.Contains(overlappingClaims(d), obj.Name) && !set.Contains(row.Key) {
				out = append(out, twoWritersWarning(d, obj)...)
			}
		}
	}
	return out, nil
}

// newTwoWriters is like WarnTwoWriters for an update of one object. It warns only if the update
// changes which claims are affected.
func (ru *Rules) newTwoWriters(old, next object.Object) ([]string, error) {
	before, ok := old.(*appsv1.Deployment)
	after, _ := next.(*appsv1.Deployment)
	if !ok || slices.Equal(overlappingClaims(before), overlappingClaims(after)) {
		return nil, nil
	}
	return ru.twoWriters(after, nil)
}

// twoWriters returns the warnings for a Deployment. Claims in set take precedence over stored ones.
func (ru *Rules) twoWriters(d *appsv1.Deployment, set []object.Object) (out []string, err error) {
	for _, name := range overlappingClaims(d) {
		obj, err := lookup.Object(ru.Rows(), state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: d.Namespace, Name: name}, set)
		if err != nil {
			return nil, err
		}
		if claim, ok := obj.(*corev1.PersistentVolumeClaim); ok {
			out = append(out, twoWritersWarning(d, claim)...)
		}
	}
	return out, nil
}

func twoWritersWarning(d *appsv1.Deployment, c *corev1.PersistentVolumeClaim) []string {
	// WarnSharedWrites covers several replicas.
	if !slices.Contains(c.Spec.AccessModes, corev1.ReadWriteOnce) || storage.SharedOnPurpose(c) || *d.Spec.Replicas > 1 {
		return nil
	}
	return []string{fmt.Sprintf("deployment/%s: in a rolling update, the old and the new Pod both write to the ReadWriteOnce claim %s; "+
		`if the application does not support two writers, set "strategy: {type: Recreate}"`, d.Name, c.Name)}
}

// overlappingClaims returns the claims that old and new Pods write to at the same time in a rollout.
func overlappingClaims(d *appsv1.Deployment) []string {
	if d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType || core.Exclusive(d.Spec.Template.Annotations) {
		return nil
	}
	return sharedClaims(d)
}
