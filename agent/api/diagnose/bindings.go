package diagnose

import (
	"fmt"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/podsecurity"
)

// maxListedBindings limits how many inactive bindings the status names.
const maxListedBindings = 10

// bindingNotes reports the stored roles, bindings, Pod Security labels and admission policies that are
// inactive.
func (dg *Diagnoser) bindingNotes() (notes []string) {
	store := dg.Cfg.Consensus.Store()
	inactive := authz.InactiveBindings(store)
	for _, b := range inactive[:min(len(inactive), maxListedBindings)] {
		ref := backend.RefOf(b.Key)
		notes = append(notes, fmt.Sprintf("%s/%s was stored by an earlier release and is inactive; to grant %s, run: skein auth activate %[1]s/%[2]s%[4]s",
			ref.GetKind(), ref.GetName(), b.Grants(), backend.NamespaceFlag(ref.GetNamespace())))
	}
	if more := len(inactive) - maxListedBindings; more > 0 {
		notes = append(notes, fmt.Sprintf(`%d more bindings are inactive (see "skein auth activate")`, more))
	}
	namespaces := dg.Store.Activation().InactivePodSecurity()
	for _, ns := range namespaces[:min(len(namespaces), maxListedBindings)] {
		notes = append(notes, fmt.Sprintf("the Pod Security label of namespace/%s is inactive; to %s, run: skein auth activate namespace/%[1]s", ns.Name, podsecurity.Effect(ns)))
	}
	if more := len(namespaces) - maxListedBindings; more > 0 {
		notes = append(notes, fmt.Sprintf(`%d more Pod Security labels are inactive (see "skein auth activate")`, more))
	}
	policies := dg.Store.Activation().InactivePolicies()
	for _, key := range policies[:min(len(policies), maxListedBindings)] {
		notes = append(notes, fmt.Sprintf("validatingadmissionpolicy/%s is inactive and only warns; to enforce it, run: %s", key.Name, admissionpolicy.ActivateCommand(key.Name)))
	}
	if more := len(policies) - maxListedBindings; more > 0 {
		notes = append(notes, fmt.Sprintf(`%d more admission policies are inactive (see "skein auth activate")`, more))
	}
	for _, kind := range []string{authz.KindClusterRole, authz.KindClusterRoleBinding} {
		for _, row := range store.List(kind, "", "") {
			if authz.IsBuiltin(row.Key) {
				notes = append(notes, fmt.Sprintf("the stored %s %q has no effect, because a built-in one has that name; delete it", kind, row.Key.Name))
			}
		}
	}
	return notes
}
