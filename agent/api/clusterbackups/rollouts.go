package clusterbackups

import (
	"cmp"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

// A backup may be created during a rollout, or after a Deployment's newest revision has failed. In
// the original cluster, the previous revision's Pods keep serving in both cases. A new cluster has
// no such Pods, so the restored Deployment starts with the previous revision.

// revisions holds the saved Revisions of each Deployment.
type revisions map[state.Key][]*state.Row

func (r revisions) add(rev *object.Revision, row *state.Row) {
	owner := state.Key{Kind: object.KindDeployment, Namespace: rev.Namespace, Name: kind.ControllerName(rev)}
	r[owner] = append(r[owner], row)
}

// chooseInitial makes each newly created Deployment start with the last revision that was serving.
func (r revisions) chooseInitial(objects []*manifest.Saved) error {
	for _, saved := range objects {
		d, ok := saved.Original().(*appsv1.Deployment)
		if !ok {
			continue
		}
		rollout, err := object.NewRollout(d, r[saved.Key()])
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
