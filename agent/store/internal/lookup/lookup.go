// Package lookup answers the questions about stored objects that several rules ask. It only reads.
package lookup

import (
	"slices"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/scheduling"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/consensus/state"
)

// CheckNamespace returns an error unless the namespace exists or is part of set.
func CheckNamespace(rows *state.Store, ns string, set []manifest.Manifest) error {
	if ns == "" || ns == metav1.NamespaceDefault {
		return nil
	}
	key := state.Key{Kind: object.KindNamespace, Name: ns}
	if row, ok := rows.Get(key); ok {
		obj, err := object.Decode[corev1.Namespace](row)
		if err == nil && obj.DeletionTimestamp != nil {
			return reject.Errorf(reject.Refused, "", "namespace %q is being deleted; nothing was changed", ns)
		}
		return err
	}
	for _, m := range set {
		if object.KeyOf(m.Object) == key {
			return nil
		}
	}
	return reject.Errorf(reject.NoNamespace, `create it with "skein create namespace `+ns+"\"", "namespace %q not found; nothing was changed", ns)
}

// VolumeSupport describes the volumes that the cluster can hold.
func VolumeSupport(rows *state.Store) (storage.Support, error) {
	support := storage.Support{Nodes: map[string]storage.NodeSupport{}}
	for _, row := range rows.List(object.KindNode, "", "") {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return storage.Support{}, err
		}
		support.Nodes[node.Name] = storage.SupportOf(&node.Status)
	}
	return support, nil
}

// ScaleTargetKey returns the key of the workload that an autoscaler scales.
func ScaleTargetKey(a *autoscalingv2.HorizontalPodAutoscaler) state.Key {
	return state.Key{Kind: a.Spec.ScaleTargetRef.Kind, Namespace: a.Namespace, Name: a.Spec.ScaleTargetRef.Name}
}

// DecodeLive returns the defaulted object in a row, so that a newly introduced default is no change.
func DecodeLive(row *state.Row) (object.Object, error) {
	obj, err := object.DecodeAny(row)
	if err == nil {
		object.Default(obj)
	}
	return obj, err
}

// VersionOf returns the version of a row, or 0 if row is nil.
func VersionOf(row *state.Row) uint64 {
	if row == nil {
		return 0
	}
	return row.Version
}

// ListWithSet returns the objects of a kind in a namespace as they will be after set is applied,
// sorted by name.
func ListWithSet[T any](rows *state.Store, set []manifest.Manifest, kind, namespace string) (out []*T, err error) {
	given := map[state.Key]bool{}
	for i := range set {
		if obj, ok := any(set[i].Object).(*T); ok && set[i].Key().Namespace == namespace {
			out = append(out, obj)
			given[set[i].Key()] = true
		}
	}
	for _, row := range rows.List(kind, namespace, "") {
		if given[row.Key] {
			continue
		}
		obj, err := object.Decode[T](row)
		if err != nil {
			return nil, err
		}
		out = append(out, obj)
	}
	name := func(obj *T) string { return any(obj).(object.Object).GetName() }
	slices.SortFunc(out, func(a, b *T) int { return strings.Compare(name(a), name(b)) })
	return out, nil
}

// PodFromTemplate returns the Pod that a template produces, with LimitRange defaults applied.
func PodFromTemplate(namespace string, template *corev1.PodSpec, ranges []*corev1.LimitRange) *corev1.Pod {
	p := &corev1.Pod{Spec: *template.DeepCopy()}
	p.Namespace = namespace
	quota.SetLimits(p, ranges)
	return p
}

// IsUnusedNamespace reports whether row is a namespace that exists only because Kubernetes has it.
// To users of skein's own API, such a namespace appears to be created on first use.
func IsUnusedNamespace(row *state.Row) bool {
	if row.Key.Kind != object.KindNamespace || !slices.Contains(core.KubernetesNamespaces, row.Key.Name) {
		return false
	}
	ns, err := object.Decode[corev1.Namespace](row)
	return err == nil && ns.Annotations[core.AnnotationUnused] != ""
}

// ReadableNodes returns the nodes that can be decoded. The others are no reason to reject a write.
func ReadableNodes(rows *state.Store) (nodes []*corev1.Node) {
	for _, row := range rows.List(object.KindNode, "", "") {
		if n, err := object.Decode[corev1.Node](row); err == nil {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// DecodeNamespace returns the Namespace in row, or nil if row is nil.
func DecodeNamespace(row *state.Row) (*corev1.Namespace, error) {
	if row == nil {
		return nil, nil
	}
	return object.Decode[corev1.Namespace](row)
}

// SystemClasses returns rows for the built-in PriorityClasses, which are not stored. If name is not
// empty, it returns only that class.
func SystemClasses(name string) []*state.Row {
	return slices.DeleteFunc(object.SystemPriorityClasses(), func(row *state.Row) bool { return name != "" && row.Key.Name != name })
}

// IsSystemClass reports whether key identifies a built-in PriorityClass.
func IsSystemClass(key state.Key) bool {
	_, builtin := scheduling.System[key.Name]
	return builtin && key.Kind == object.KindPriorityClass
}

// NamespaceKey returns the key of a Namespace.
func NamespaceKey(name string) state.Key { return state.Key{Kind: object.KindNamespace, Name: name} }

// RunsOrRoutes reports whether a kind runs Pods or sends traffic to them.
func RunsOrRoutes(kind string) bool {
	k, _ := object.KindNamed(kind)

	return k.PodTemplate != nil || kind == object.KindService || kind == object.KindIngress
}

// Object returns the pending or stored object with a key, or nil.
func Object(stored *state.Store, key state.Key, pending []object.Object) (object.Object, error) {
	if i := slices.IndexFunc(pending, func(obj object.Object) bool { return object.KeyOf(obj) == key }); i >= 0 {
		return pending[i], nil
	}
	if row, ok := stored.Get(key); ok {
		return object.DecodeAny(row)
	}
	return nil, nil
}

// StorageInventory returns the volumes and classes that are available to claims once set is
// applied. The caller must not modify them.
func StorageInventory(rows *state.Store, set []object.Object) (*storage.Inventory, error) {
	out := &storage.Inventory{Classes: map[string]*storagev1.StorageClass{}, Volumes: map[string]*corev1.PersistentVolume{}}
	all := slices.Clone(set)
	for _, name := range []string{object.KindPersistentVolume, object.KindStorageClass} {
		for _, row := range rows.List(name, "", "") {
			obj, err := object.SharedAny(row)
			if err != nil {
				return nil, err
			}
			all = append(all, obj)
		}
	}
	slices.Reverse(all) // objects in set override stored ones
	for _, obj := range all {
		switch o := obj.(type) {
		case *corev1.PersistentVolume:
			out.Volumes[o.Name] = o
		case *storagev1.StorageClass:
			out.Classes[o.Name] = o
		}
	}
	return out, nil
}

// HasVolume reports whether the volume that a claim names exists and belongs to the claim. That is
// not the case if the claim was restored from another cluster's snapshot.
func HasVolume(rows *state.Store, claim *corev1.PersistentVolumeClaim) bool {
	row, exists := rows.Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	if !exists {
		return false
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	return err == nil && v.DeletionTimestamp == nil && v.Spec.ClaimRef != nil && v.Spec.ClaimRef.Namespace == claim.Namespace && v.Spec.ClaimRef.Name == claim.Name
}

// NodeIsLost reports whether a node exists and has been declared lost.
func NodeIsLost(rows *state.Store, name string) bool {
	row, ok := rows.Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		return false // the leader deletes the Pods of a removed node
	}
	node, err := object.Decode[corev1.Node](row)
	return err == nil && core.NodeStatus(node) == "Lost"
}
