package clusterbackups

import (
	"context"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// stopChanged scales a workload to zero if it differs from the backup and its data is about to be
// replaced. Otherwise the workload's current version would start on the restored data, and might
// migrate that data. The last phase of the restore brings back the templates and replica counts.
func (r *restore) stopChanged(ctx context.Context, workloads []*manifest.Saved) error {
	for _, s := range workloads {
		if s.Kind.Scale == nil {
			continue
		}
		action, err := r.action(s)
		if err != nil {
			return err
		}
		if action == manifest.Unchanged || action == manifest.Created {
			continue
		}
		if _, err := r.Store.Change(ctx, r.Writer(ctx).From(store.FromRestore), store.Options{}, store.Change{Key: s.Key(), Edit: r.stop}); err != nil {
			return err
		}
	}
	return nil
}

func (r *restore) stop(obj object.Object) (object.Object, error) {
	if obj == nil || !r.usesReplacedData(obj) {
		return obj, nil
	}
	replicas := object.KindOf(obj).Scale(obj)
	if *replicas != nil && **replicas == 0 {
		return obj, nil
	}
	*replicas = new(int32(0))
	if set, ok := obj.(*appsv1.StatefulSet); ok && set.Spec.PersistentVolumeClaimRetentionPolicy != nil {
		set.Spec.PersistentVolumeClaimRetentionPolicy.WhenScaled = appsv1.RetainPersistentVolumeClaimRetentionPolicyType
	}
	return obj, nil
}

func (r *restore) usesReplacedData(workload object.Object) bool {
	template, _ := object.PodTemplateOf(workload)
	var templates []corev1.PersistentVolumeClaim
	if set, ok := workload.(*appsv1.StatefulSet); ok {
		templates = set.Spec.VolumeClaimTemplates
	}
	uses := func(claim string) bool {
		return slices.Contains(podspec.Claims(template.Spec), claim) || slices.ContainsFunc(templates, func(t corev1.PersistentVolumeClaim) bool {
			return strings.HasPrefix(claim, t.Name+"-"+workload.GetName()+"-")
		})
	}
	return slices.ContainsFunc(r.out.GetGroups(), func(g *skeinv1.RestoreGroup) bool {
		return g.GetNamespace() == workload.GetNamespace() && slices.ContainsFunc(g.GetClaims(), uses)
	})
}
