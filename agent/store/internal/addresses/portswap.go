package addresses

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
)

// releasePorts records the published ports that the Compose services in a transaction no longer
// use. Other Services in the transaction can then take those ports, regardless of the order of the
// manifests.
func (a *Allocator) releasePorts(manifests []manifest.Manifest) error {
	a.released = map[string]string{}
	for i := range manifests {
		next, ok := manifests[i].Object.(*corev1.Service)
		if !ok || !networking.ComposePorts(next) {
			continue
		}
		row, ok := a.store().Get(manifests[i].Key())
		if !ok {
			continue
		}
		old, err := object.Decode[corev1.Service](row)
		if err != nil {
			return err
		}
		if !networking.OnNodes(old, false) {
			continue
		}
		for _, p := range old.Spec.Ports {
			if !slices.ContainsFunc(next.Spec.Ports, func(n corev1.ServicePort) bool { return n.Port == p.Port && n.Protocol == p.Protocol }) {
				a.released[PortKey(p.Port, p.Protocol)] = ownerName(row.Key)
			}
		}
	}
	return nil
}
