package snapshot

import (
	"encoding/json"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// rolledBack collects the Deployments in a snapshot that still run an older revision, because their
// newest revision has failed or is incomplete.
type rolledBack []*skeinv1.ObjectRef

func (r *rolledBack) add(o *logv1.Object) error {
	var d appsv1.Deployment
	if o.GetKey().GetKind() != "Deployment" || json.Unmarshal(o.GetBody(), &d) != nil {
		return nil //nolint:nilerr // the restore reports objects that cannot be decoded
	}
	older := d.Status.Replicas > d.Status.UpdatedReplicas
	for _, c := range d.Status.Conditions {
		older = older || c.Type == "Progressing" && (c.Reason == "RolledBack" || c.Reason == "RollingBack")
	}
	if older {
		*r = append(*r, &skeinv1.ObjectRef{Kind: "deployment", Namespace: o.GetKey().GetNamespace(), Name: o.GetKey().GetName()})
	}
	return nil
}

// filterCreated returns the objects that a restore created exactly as they are in the snapshot.
func filterCreated(refs []*skeinv1.ObjectRef, applied []*skeinv1.Applied) []*skeinv1.ObjectRef {
	return slices.DeleteFunc(refs, func(ref *skeinv1.ObjectRef) bool {
		return !slices.ContainsFunc(applied, func(a *skeinv1.Applied) bool {
			o := a.GetObject()
			return a.GetAction() == "created" && o.GetKind() == ref.GetKind() && o.GetNamespace() == ref.GetNamespace() && o.GetName() == ref.GetName()
		})
	})
}

// noteRolledBack prints a note for each Deployment when a snapshot is saved. The note explains
// which revision a restore to a new cluster would start.
func noteRolledBack(s *cmdutil.Session, deployments rolledBack) {
	for _, ref := range deployments {
		fmt.Fprintf(s.Stderr, "note: the newest revision of %s is incomplete or has failed; restoring this snapshot to a "+
			"new cluster starts the last complete revision\n", resource.DisplayName(ref))
	}
}

// warnRolledBack warns about Deployments that were restored with a revision that never completed.
func warnRolledBack(s *cmdutil.Session, deployments rolledBack) {
	for _, ref := range deployments {
		fmt.Fprintf(s.Stderr, "warning: %s starts with a revision that was incomplete or had failed when the snapshot "+
			"was saved, because the snapshot has no complete revision; run \"skein rollout status %s\" to check the rollout\n", resource.DisplayName(ref), resource.FormatRef(ref))
	}
}
