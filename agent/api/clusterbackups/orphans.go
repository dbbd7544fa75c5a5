package clusterbackups

import (
	"context"
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// orphans returns the running services of the restored projects that the backup lacks, and that use data which
// it replaces. After a service was renamed, its old and its new version would otherwise run on the same files.
func (r *restore) orphans() (found []*appsv1.Deployment, _ error) {
	saved := map[state.Key]bool{}
	for _, d := range all[*appsv1.Deployment](r.objects) {
		saved[object.KeyOf(d)] = true
	}

	for _, project := range r.out.GetHosts().GetProjects() {
		list, err := listOf[appsv1.Deployment](r.Server, object.KindDeployment, project)
		if err != nil {
			return nil, err
		}
		for _, d := range list {
			isOrphan := !saved[object.KeyOf(d)] && release.InProject(project, d.Labels)
			if isOrphan && kind.Deref(d.Spec.Replicas) > 0 && r.usesReplacedData(d) {
				found = append(found, d)
			}
		}
	}
	return found, nil
}

// usesReplacedData reports whether obj is a workload that mounts a claim or files which get the backup's data.
func (r *restore) usesReplacedData(obj object.Object) bool {
	usesReplacedClaim := slices.ContainsFunc(r.replacedClaims(), func(claim state.Key) bool { return usesClaim(obj, claim) })
	return usesReplacedClaim || r.usesSwitchedPath(obj)
}

// stopOrphans scales the orphans to zero for good.
func (r *restore) stopOrphans(ctx context.Context) error {
	orphans, err := r.orphans()
	if err != nil {
		return err
	}

	for _, d := range orphans {
		stop := func(obj object.Object) { *object.KindOf(obj).Scale(obj) = new(int32(0)) }
		if err := r.edit(ctx, object.KeyOf(d), stop); err != nil {
			return err
		}
		r.warn(`%s is not in the backup, and stays stopped because it mounts restored data; "skein apply --prune" removes it`, describe(d))
	}
	return nil
}
