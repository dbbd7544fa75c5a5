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
	logv1 "github.com/skein-dev/skein/proto/log/v1"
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
		if _, err := r.Store.Commit(ctx, func() (*logv1.Txn, error) { return r.stop(s) }); err != nil {
			return err
		}
	}
	return nil
}

func (r *restore) stop(s *manifest.Saved) (*logv1.Txn, error) {
	row, ok := r.Cfg.Consensus.Store().Get(s.Key())
	if !ok {
		return &logv1.Txn{}, nil
	}
	obj, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	replicas := s.Kind.Scale(obj)
	if *replicas != nil && **replicas == 0 || !r.usesReplacedData(obj) {
		return &logv1.Txn{}, nil
	}
	*replicas = new(int32(0))
	if set, ok := obj.(*appsv1.StatefulSet); ok && set.Spec.PersistentVolumeClaimRetentionPolicy != nil {
		set.Spec.PersistentVolumeClaimRetentionPolicy.WhenScaled = appsv1.RetainPersistentVolumeClaimRetentionPolicyType
	}
	obj.SetGeneration(obj.GetGeneration() + 1)
	op, err := object.Put(obj, row.Version)
	return &logv1.Txn{Ops: []*logv1.Op{op}}, err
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
