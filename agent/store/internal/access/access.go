// Package access keeps a writer from gaining permissions through the objects that it writes.
package access

import (
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// Rules checks what a writer may grant and change.
type Rules struct {
	Rows        func() *state.Store
	Definitions *crd.Registry
	Authorizer  *authz.Authorizer
}

// checkNewOwners requires permission to delete an existing object in order to give it an owner,
// because the garbage collector deletes an object whose owners are gone. Kubernetes does not, and
// operators' roles rely on that, so a ServiceAccount may adopt objects whose deletion loses no more
// than an update could.
func (ru *Rules) checkNewOwners(by request.Writer, obj object.Object, before *state.Row) error {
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
			err := by.Check(authz.OnKey("delete", before.Key))
			if err != nil && by.Account && ru.updateCanErase(before) {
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
func (ru *Rules) updateCanErase(row *state.Row) bool {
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
	return (immutable == nil || !*immutable) && !slices.ContainsFunc(object.Dependents(ru.Rows(), row), func(row *state.Row) bool {
		dependent, err := object.DecodeAny(row)
		return err != nil || !object.Generated(dependent)
	})
}

// checkHostVolume requires a separate permission to point a PersistentVolume at a host directory,
// because a claim gives Pods access to the directory regardless of their namespace's policy.
func checkHostVolume(by request.Writer, obj object.Object, before *state.Row) error {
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
	return by.Check(authz.Action("create", authz.APIGroup, authz.ResourceHostVolumes))
}

// CheckProvider lets only users of the system namespace write a pool that has a provider, because the
// pool decides what the provider's token or program is used for.
func (ru *Rules) CheckProvider(w *request.Write) error {
	old, _ := w.Old.(*object.AddressPool)
	if w.Next.(*object.AddressPool).Spec.Provider == nil && (old == nil || old.Spec.Provider == nil) {
		return nil
	}
	return w.By.Check(authz.UseSystemNamespace())
}

// CheckWriter rejects a writer that may not change the object.
func (ru *Rules) CheckWriter(w *request.Write) error {
	if err := ru.admitRBAC(w.By, w.Next, w.Before, w.Set.Given); err != nil {
		return err
	}
	if err := checkHostVolume(w.By, w.Next, w.Before); err != nil {
		return err
	}
	return ru.checkNewOwners(w.By, w.Next, w.Before)
}

// CheckEventSubject keeps a writer that is limited to some namespaces from reporting on objects
// outside of them.
func (ru *Rules) CheckEventSubject(w *request.Write) error {
	e := w.Next.(*corev1.Event)
	if w.By.Check(authz.Action("create", "", "events")) == nil || w.By.Check(authz.Action("create", "events.k8s.io", "events")) == nil {
		return nil
	}
	ref := &e.InvolvedObject
	kind, known := object.KindNamed(ref.Kind)
	known = known && (ref.APIVersion == "" || ref.APIVersion == kind.APIVersion)
	outside := ref.Namespace == ""
	switch {
	case outside || !known:
	case !kind.Namespaced:
		outside = kind.Name != object.KindNamespace || ref.Name != e.Namespace
	case ref.UID != "":
		if row, ok := ru.Rows().Get(state.Key{Kind: kind.Name, Namespace: e.Namespace, Name: ref.Name}); !ok || row.UID != string(ref.UID) {
			outside = slices.ContainsFunc(ru.Rows().List(kind.Name, "", ""), func(row *state.Row) bool {
				return row.UID == string(ref.UID) && row.Key.Namespace != e.Namespace
			})
		}
	}
	if !outside {
		return nil
	}
	return reject.WithField("involvedObject", reject.Errorf(reject.Forbidden, "", "an Event about an object outside of namespace %s requires permission to create events in all namespaces", e.Namespace))
}
