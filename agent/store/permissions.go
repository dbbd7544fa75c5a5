package store

import (
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

// A deniedError wraps an error of Writer.Can.
type deniedError struct{ cause error }

func (e *deniedError) Error() string { return e.cause.Error() }

func (e *deniedError) Unwrap() error { return e.cause }

// can returns an error unless the writer may perform an action.
func (w Writer) can(a authz.Attributes) error {
	if w.Can == nil {
		return &deniedError{errorf(Forbidden, "", "the writer has no permissions")}
	}
	if err := w.Can(a); err != nil {
		return &deniedError{err}
	}
	return nil
}

// checkApply returns an error unless the writer may create an object, or change it if it exists.
func checkApply(by Writer, key state.Key, exists bool) error {
	if exists {
		return by.can(authz.OnKey("patch", key))
	}
	return by.can(authz.OnKey("create", key))
}

// checkMayApply calls checkApply for a manifest. The callers of other changes authorize them.
func (w *write) checkMayApply() error {
	if w.manifest == nil {
		return nil
	}
	return checkApply(w.by, w.Key, w.before != nil)
}

// checkCompare returns an error unless the writer may learn how a manifest compares with the
// cluster. Permission to read is enough, so that a manifest can include an unchanged object that the
// writer may not change.
func checkCompare(by Writer, key state.Key, exists bool) error {
	err := checkApply(by, key, exists)
	if err != nil && !IsSystem(key) && by.can(authz.OnKey("get", key)) == nil {
		return nil
	}
	return err
}

// checkNewOwners requires permission to delete an existing object in order to give it an owner,
// because the garbage collector deletes an object whose owners are gone. Kubernetes does not, and
// operators' roles rely on that, so a ServiceAccount may adopt objects whose deletion loses no more
// than an update could.
func (s *Store) checkNewOwners(by Writer, obj object.Object, before *state.Row) error {
	if before == nil || len(obj.GetOwnerReferences()) == 0 {
		return nil
	}
	old, err := object.Meta(before)
	if err != nil {
		return err
	}
	identity := func(ref metav1.OwnerReference) metav1.OwnerReference {
		ref.Controller = nil
		ref.BlockOwnerDeletion = nil
		return ref
	}
	known := map[metav1.OwnerReference]bool{}
	for _, ref := range old.GetOwnerReferences() {
		known[identity(ref)] = true
	}
	for _, ref := range obj.GetOwnerReferences() {
		if !known[identity(ref)] {
			err := by.can(authz.OnKey("delete", before.Key))
			if err != nil && by.Account && s.updateCanErase(before) {
				return nil
			}
			return err
		}
	}
	return nil
}

// updateCanErase reports whether updating an object can destroy as much as deleting it. That is not
// so for cluster-scoped objects, claims, Pods, immutable configuration, and objects whose deletion
// would cascade to other users' objects.
func (s *Store) updateCanErase(row *state.Row) bool {
	obj, err := object.DecodeAny(row)
	if err != nil || row.Key.Namespace == "" {
		return false
	}
	var immutable *bool
	switch o := obj.(type) {
	case *corev1.PersistentVolumeClaim, *corev1.Pod:
		return false
	case *corev1.ConfigMap:
		immutable = o.Immutable
	case *corev1.Secret:
		immutable = o.Immutable
	}
	return (immutable == nil || !*immutable) && !slices.ContainsFunc(object.Dependents(s.state(), row), func(row *state.Row) bool {
		dependent, err := object.DecodeAny(row)
		return err != nil || !object.Generated(dependent)
	})
}

// IsSystem reports whether key identifies the system namespace or an object in it. That namespace
// holds the router's private keys, so changing it needs a separate permission.
func IsSystem(key state.Key) bool {
	return key.Namespace == ingress.SystemNamespace || key.Kind == object.KindNamespace && key.Name == ingress.SystemNamespace
}

// checkSystemNamespace rejects a write to the system namespace by a writer that may not use it. It
// must run before the existing object is read, because even a write that changes nothing returns a
// Secret's values.
func checkSystemNamespace(by Writer, key state.Key) error {
	if IsSystem(key) {
		return by.can(authz.UseSystemNamespace())
	}
	return nil
}

// changePodPolicy is the permission to change the host access that a namespace allows. An empty
// name stands for all namespaces.
func changePodPolicy(namespace string) authz.Attributes {
	return authz.Action("update", authz.APIGroup, authz.ResourcePodPolicies).In("", namespace)
}

// checkHostVolume requires a separate permission to point a PersistentVolume at a host directory,
// because a claim gives Pods access to the directory regardless of their namespace's policy.
func checkHostVolume(by Writer, obj object.Object, before *state.Row) error {
	v, ok := obj.(*corev1.PersistentVolume)
	if !ok || v.Spec.HostPath == nil && v.Spec.Local == nil {
		return nil
	}
	if before != nil {
		old, err := object.Decode[corev1.PersistentVolume](before)
		if err != nil {
			return err
		}
		if reflect.DeepEqual(old.Spec.PersistentVolumeSource, v.Spec.PersistentVolumeSource) && reflect.DeepEqual(old.Spec.NodeAffinity, v.Spec.NodeAffinity) {
			return nil
		}
	}
	return by.can(authz.Action("create", authz.APIGroup, authz.ResourceHostVolumes))
}

// checkProvider lets only users of the system namespace write a pool that has a provider, because the
// pool decides what the provider's token or program is used for.
func (*Store) checkProvider(w *write) error {
	old, _ := w.old.(*object.AddressPool)
	if w.next.(*object.AddressPool).Spec.Provider == nil && (old == nil || old.Spec.Provider == nil) {
		return nil
	}
	return w.by.can(authz.UseSystemNamespace())
}
