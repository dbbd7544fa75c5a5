package snapshots

import (
	"cmp"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

// A snapshot may be taken during a rollout, or after a Deployment's newest revision has failed. In
// the original cluster, the previous revision's Pods keep serving in both cases. A new cluster has
// no such Pods, so the restored Deployment starts with the previous revision.

// keepRevision records a Revision from the snapshot under its Deployment.
func (r *snapshotContent) keepRevision(row *state.Row) error {
	rev, err := object.Decode[object.Revision](row)
	if err != nil {
		return err
	}
	owner := state.Key{Kind: object.KindDeployment, Namespace: row.Key.Namespace, Name: kind.ControllerName(rev)}
	r.revisions[owner] = append(r.revisions[owner], row)
	return nil
}

// chooseInitialRevisions makes each newly created Deployment start with the last revision that was
// serving.
func (r *snapshotContent) chooseInitialRevisions() error {
	for _, saved := range r.objects {
		d, ok := saved.Original().(*appsv1.Deployment)
		if !ok {
			continue
		}
		rollout, err := object.NewRollout(d, r.revisions[saved.Key()])
		if err != nil {
			return err
		}
		if last := lastServed(rollout); last != nil {
			saved.Start = &manifest.StartRevision{Revision: last, Requested: cmp.Or(rollout.Desired(), rollout.Current()).Spec.Number}
		}
	}
	return nil
}

// lastServed returns the last complete revision. It returns nil if there is none, or if that
// revision already matches the Deployment's template.
func lastServed(r *object.Rollout) *object.Revision {
	if r.RollbackTarget != nil && r.RollbackTarget.By == object.ByUndo {
		return nil // the template is the same; only the ConfigMaps differ
	}
	current := r.Current()
	switch {
	case current == nil:
		return nil
	case current.Status.Healthy != nil && r.RollbackTarget == nil:
		return nil
	case current.Status.Healthy != nil:
		return current
	}
	if good := r.LastGood(); good != nil && good.Status.Healthy != nil {
		return good
	}
	return nil
}
