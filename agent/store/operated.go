package store

import (
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

// markOperated annotates a new workload that an operator manages or that is itself an operator; see
// [apps.Operated]. Existing workloads are left alone, because a Deployment that changes how it reads
// its configuration replaces its Pods.
//
// A workload without an owner that is created through skein's own API keeps automatic rollback. If
// it is an operator, it still reads its configuration live, because operators write Secrets that
// their own Pods mount.
func (s *Store) markOperated(w *write) error {
	if w.before != nil || w.kind.Name == object.KindPod || s.format() < core.FormatKubernetesAPI {
		return nil
	}
	template, _ := object.PodTemplateOf(w.next)
	account := state.Key{Kind: object.KindServiceAccount, Namespace: w.next.GetNamespace(), Name: core.AccountOf(template.Spec)}
	bound := s.authorizer.HasBinding(account.Namespace, account.Name) ||
		slices.ContainsFunc(w.batch.given, func(m manifest.Manifest) bool { return bindsAccount(m.Object, account) })
	annotations := map[string]string{}
	if len(w.next.GetOwnerReferences()) > 0 || w.by.DetectOperators && (w.by.Account || bound) {
		annotations[apps.AnnotationOperated] = "true"
	} else if !bound || w.kind.Name != object.KindDeployment {
		return nil
	}
	if w.kind.Name == object.KindDeployment {
		annotations[object.AnnotationConfig] = object.ConfigLive
	}
	maps.Copy(annotations, w.next.GetAnnotations())
	w.next.SetAnnotations(annotations)
	return nil
}

// warnNotEnforced warns that an admission policy or its binding has no effect.
func (*Store) warnNotEnforced(set *changeSet, i int) ([]string, error) {
	obj := set.out.Objects[i]
	return []string{object.KindOf(obj).Singular + "/" + obj.GetName() + " " + admissionpolicy.NotEnforced}, nil
}
