package snapshot

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// rolledBack collects the Deployments of a snapshot that run an older revision than
// their template asks for, as that one has failed, or is not complete yet.
type rolledBack []*skeinv1.ObjectRef

func (r *rolledBack) add(o *logv1.Object) error {
	var d struct {
		Status struct {
			Replicas, UpdatedReplicas int
			Conditions                []struct{ Type, Reason string }
		}
	}
	if o.GetKey().GetKind() != "Deployment" || json.Unmarshal(o.GetBody(), &d) != nil {
		return nil //nolint:nilerr // whoever restores what cannot be read says so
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

// created leaves those that a restoration has made anew with the template that they ask for. Others
// have kept their revisions, or begin with the one that served.
func (r rolledBack) created(applied []*skeinv1.Applied) rolledBack {
	return createdAnew(r, applied)
}

// createdAnew leaves the objects that a restoration has made just as the snapshot has them.
func createdAnew(refs []*skeinv1.ObjectRef, applied []*skeinv1.Applied) []*skeinv1.ObjectRef {
	return slices.DeleteFunc(refs, func(ref *skeinv1.ObjectRef) bool {
		return !slices.ContainsFunc(applied, func(a *skeinv1.Applied) bool {
			o := a.GetObject()
			return a.GetAction() == "created" && o.GetKind() == ref.GetKind() && o.GetNamespace() == ref.GetNamespace() && o.GetName() == ref.GetName()
		})
	})
}

// noteRolledBack says what a new cluster makes of a snapshot that was saved now.
func noteRolledBack(s *cmdutil.Session, deployments rolledBack) {
	for _, ref := range deployments {
		fmt.Fprintf(s.Stderr, "note: the newest revision of %s is not complete, or has failed: a new cluster begins with the one that was complete last\n", resource.Named(ref))
	}
}

// warnRolledBack names the Deployments that a restoration has made with a revision that did not serve.
func warnRolledBack(s *cmdutil.Session, deployments rolledBack) {
	for _, ref := range deployments {
		fmt.Fprintf(s.Stderr, "warning: %s begins with a revision that was not complete when the snapshot was saved, or had failed: the file has no other that was. "+
			"See whether it runs with \"skein rollout status %s\"\n", resource.Named(ref), resource.FormatRef(ref))
	}
}
