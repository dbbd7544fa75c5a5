package disruption

import (
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// operatorReplicas returns the desired replicas of the custom object that controls a Pod. It reports
// false if the object does not exist or if its stored version has no scale subresource. It calls no
// conversion webhook, so it never blocks.
func (d *Controller) operatorReplicas(p *cache.Pod) (int, bool) {
	row, ok := d.Store.Get(p.Key)
	if !ok {
		return 0, false
	}
	meta, err := object.Meta(row)
	if err != nil {
		return 0, false
	}
	ref := metav1.GetControllerOfNoCopy(meta)
	if ref == nil {
		return 0, false
	}
	def := d.definitions.Current().ForKind(schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind())
	if def == nil {
		return 0, false
	}
	key := state.Key{Kind: def.Name, Name: ref.Name}
	if def.Namespaced {
		key.Namespace = p.Key.Namespace
	}
	if row, ok = d.Store.Get(key); !ok || row.UID != string(ref.UID) {
		return 0, false
	}
	var owner unstructured.Unstructured
	if owner.UnmarshalJSON(row.Body) != nil {
		return 0, false
	}
	version := def.Version(owner.GroupVersionKind().Version)
	if version == nil || version.Scale() == nil {
		return 0, false
	}
	path := strings.Split(strings.TrimPrefix(version.Scale().SpecReplicasPath, "."), ".")
	replicas, found, err := unstructured.NestedInt64(owner.Object, path...)
	return int(replicas), found && err == nil
}
