// Package owners resolves owner references, and keeps them from deleting an object by accident.
package owners

import (
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// Rules checks owner references.
type Rules struct {
	Rows        func() *state.Store
	Definitions *crd.Registry
}

// OwnerKeys is like [object.OwnerKeys], but includes custom kinds. It returns nil for a built-in
// role, binding or PriorityClass. These objects always exist, although they have no row.
func (ru *Rules) OwnerKeys(ref *metav1.OwnerReference, namespace string) []state.Key {
	keys := object.OwnerKeys(ref, namespace)
	if slices.ContainsFunc(keys, isBuiltin) {
		return nil
	}
	if len(keys) > 0 {
		return keys
	}
	switch def := ru.Definitions.Current().ForKind(kubeschema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind()); {
	case def == nil, def.Namespaced && namespace == "":
		return nil
	case def.Namespaced:
		return []state.Key{{Kind: def.Name, Namespace: namespace, Name: ref.Name}}
	default:
		return []state.Key{{Kind: def.Name, Name: ref.Name}}
	}
}

func isBuiltin(key state.Key) bool { return lookup.IsSystemClass(key) || authz.IsBuiltin(key) }

// CheckOwnersExist rejects a new reference to a missing owner, because the garbage collector would
// delete the object at once. Manifests that were exported from another cluster have such
// references. Clients of the Kubernetes API are exempt, as in Kubernetes.
func (ru *Rules) CheckOwnersExist(w *request.Write) error {
	refs := w.Next.GetOwnerReferences()
	if w.By.AllowMissingOwners || len(refs) == 0 {
		return nil
	}
	existing := map[string]bool{}
	if w.Before != nil {
		old, err := object.Meta(w.Before)
		if err != nil {
			return err
		}
		for _, ref := range old.GetOwnerReferences() {
			existing[string(ref.UID)] = true
		}
	}
	for _, ref := range refs {
		if existing[string(ref.UID)] || !ru.ownerIsMissing(&ref, w.Next.GetNamespace()) {
			continue
		}
		return reject.WithField("metadata.ownerReferences", reject.Errorf(reject.Invalid, "remove metadata.ownerReferences",
			"%s would be deleted at once, because its owner %s %q with UID %q does not exist%s",
			describe.Key(object.KeyOf(w.Next)), ref.Kind, ref.Name, ref.UID, reject.NothingChanged))
	}
	return nil
}

// ownerIsMissing reports whether the garbage collector considers an owner to be deleted.
func (ru *Rules) ownerIsMissing(ref *metav1.OwnerReference, namespace string) bool {
	keys := ru.OwnerKeys(ref, namespace)
	return len(keys) > 0 && !slices.ContainsFunc(keys, func(key state.Key) bool {
		row, ok := ru.Rows().Get(key)
		return ok && row.UID == string(ref.UID)
	})
}

// WarnMissingOwners warns that the garbage collector is about to delete an object. It does not look
// for the owner in other namespaces, which the user may not be allowed to read.
func (ru *Rules) WarnMissingOwners(obj object.Object) []string {
	refs := obj.GetOwnerReferences()
	if len(refs) == 0 || obj.GetDeletionTimestamp() != nil ||
		slices.ContainsFunc(refs, func(ref metav1.OwnerReference) bool { return !ru.ownerIsMissing(&ref, obj.GetNamespace()) }) {
		return nil
	}
	text := fmt.Sprintf("it will be deleted at once, because its owner %s %q with UID %q does not exist", refs[0].Kind, refs[0].Name, refs[0].UID)
	if obj.GetNamespace() != "" {
		text += " in namespace " + obj.GetNamespace() + "; an owner cannot be in another namespace"
	}
	return []string{text}
}
