package claims

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// WarnUnleased warns if a claim requests automatic failover although its node went down before all of
// its Pods had leases. A Pod without a lease may keep writing on a lost node.
func (ru *Rules) WarnUnleased(set *request.Set, i int) ([]string, error) {
	if set.Out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	claim := set.Out.Objects[i].(*corev1.PersistentVolumeClaim)
	if _, automatic := storage.FailoverAfter(claim); !automatic {
		return nil, nil
	}

	found, err := lookup.Object(ru.Rows(), state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}, nil)
	v, bound := found.(*corev1.PersistentVolume)
	if !bound || !storage.IsManaged(v) || storage.OwnershipOf(v).Leased || storage.OwnershipOf(v).Mirrored {
		return nil, err
	}
	found, err = lookup.Object(ru.Rows(), state.Key{Kind: object.KindNode, Name: storage.VolumeNode(v)}, nil)
	node, exists := found.(*corev1.Node)
	if !exists || core.NodeStatus(node) == "Ready" {
		return nil, err
	}
	return []string{fmt.Sprintf("persistentvolumeclaim/%s: %s takes effect only when node %s is back, because the claim's Pods may still be running there; "+
		`to fail over now, see "skein volume failover %s%s"`, claim.Name, storage.AnnotationOnNodeLoss, node.Name, claim.Name, describe.NamespaceFlag(claim.Namespace))}, nil
}
