package store

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// warnChanged returns the warnings for a changed object that do not depend on the rest of the set.
func (s *Store) warnChanged(set *changeSet, i int) ([]string, error) {
	if set.out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	unleased, err := s.warnUnleased(set.out.Objects[i])
	return append(unleased, warnSize(set.out.Objects[i])...), err
}

// warnUnleased warns if a claim requests automatic failover although its node went down before all of
// its Pods had leases. A Pod without a lease may keep writing on a lost node.
func (s *Store) warnUnleased(obj object.Object) ([]string, error) {
	claim, ok := obj.(*corev1.PersistentVolumeClaim)
	if !ok {
		return nil, nil
	}
	if _, automatic := storage.FailoverAfter(claim); !automatic {
		return nil, nil
	}

	found, err := lookUp(s.state(), state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}, nil)
	v, bound := found.(*corev1.PersistentVolume)
	if !bound || !storage.IsManaged(v) || storage.OwnershipOf(v).Leased || storage.OwnershipOf(v).Mirrored {
		return nil, err
	}
	found, err = lookUp(s.state(), state.Key{Kind: object.KindNode, Name: storage.VolumeNode(v)}, nil)
	node, exists := found.(*corev1.Node)
	if !exists || core.NodeStatus(node) == "Ready" {
		return nil, err
	}
	return []string{fmt.Sprintf("persistentvolumeclaim/%s: %s takes effect only when node %s is back, because the claim's Pods may still be running there; "+
		`to fail over now, see "skein volume failover %s%s"`, claim.Name, storage.AnnotationOnNodeLoss, node.Name, claim.Name, namespaceFlag(claim.Namespace))}, nil
}
