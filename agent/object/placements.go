package object

import (
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// KindProjectPlacement is the name of the kind ProjectPlacement.
const KindProjectPlacement = inplace.Kind

// PlacementKey returns the key of a namespace's ProjectPlacement.
func PlacementKey(namespace string) state.Key {
	return state.Key{Kind: KindProjectPlacement, Namespace: namespace, Name: inplace.Name}
}

// PlacementOf returns the ProjectPlacement of a namespace, or nil.
func PlacementOf(store Getter, namespace string) (*placement.ProjectPlacement, error) {
	row, ok := store.Get(PlacementKey(namespace))
	if !ok {
		return nil, nil
	}
	return Decode[placement.ProjectPlacement](row)
}

// PlacementsOn returns the ProjectPlacements of a node.
func PlacementsOn(store *state.Store, node string) (list []*placement.ProjectPlacement, _ error) {
	for _, row := range store.List(KindProjectPlacement, "", "") {
		p, err := Decode[placement.ProjectPlacement](row)
		if err != nil {
			return nil, err
		}
		if p.Spec.Node == node {
			list = append(list, p)
		}
	}
	return list, nil
}

// Workloads returns the objects with a Pod template that users can write, except Pods. An empty namespace
// stands for all.
func Workloads(store *state.Store, namespace string) ([]Object, error) {
	return readWorkloads(store, namespace, DecodeAny)
}

// SharedWorkloads is like Workloads, but the caller must not modify the objects.
func SharedWorkloads(store *state.Store, namespace string) ([]Object, error) {
	return readWorkloads(store, namespace, SharedAny)
}

func readWorkloads(store *state.Store, namespace string, decode func(*state.Row) (Object, error)) (list []Object, _ error) {
	for _, k := range workloads {
		if !k.Manifest || k.Name == KindPod {
			continue
		}
		for _, row := range store.List(k.Name, namespace, "") {
			obj, err := decode(row)
			if err != nil {
				return nil, err
			}
			list = append(list, obj)
		}
	}
	return list, nil
}

// PrivilegesBeyond is like PrivilegesOf, but omits the host paths that a placement grants. p may be nil.
func PrivilegesBeyond(p *placement.ProjectPlacement, obj Object) []Privilege {
	privileges := PrivilegesOf(obj)
	template, ok := PodTemplateOf(obj)
	if p == nil || !ok {
		return privileges
	}

	granted := map[string]bool{}
	for i := range template.Spec.Volumes {
		if v := &template.Spec.Volumes[i]; v.HostPath != nil && p.Grants(template, v) {
			granted[schema.Indexed(schema.Dotted(template.Path, "spec")+".volumes", i)+".hostPath"] = true
		}
	}
	return slices.DeleteFunc(privileges, func(other Privilege) bool { return other.Policy == AnnotationHostPath && granted[other.Path] })
}

// MirroredClaimManifest returns the manifest from which a restore creates a claim with a thin mirrored
// volume that its size does not limit.
func MirroredClaimManifest(claim *corev1.PersistentVolumeClaim) ([]byte, error) {
	return json.Marshal(backupManifest{PersistentVolumeClaim: *savedClaim(claim), VolumeKind: SavedAutomatic})
}
