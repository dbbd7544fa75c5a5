package clusterbackups

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

// warnOpenedPorts names the ports that a restore publishes in a running project. Its owner may have closed them
// since the backup. It must precede all writes.
func (r *restore) warnOpenedPorts(changed object.Object) error {
	store := r.Cfg.Consensus.Store()
	svc, isService := changed.(*corev1.Service)
	if !isService || len(store.List(object.KindDeployment, svc.Namespace, "")) == 0 {
		return nil
	}

	var current *corev1.Service
	if row, exists := store.Get(object.KeyOf(svc)); exists {
		var err error
		current, err = object.Decode[corev1.Service](row)
		if err != nil {
			return err
		}
	}

	if opened := networking.OpenedPorts(current, svc); len(opened) > 0 {
		r.warn("%s exposes %s again, as it did at the time of the backup", describe(svc), strings.Join(opened, ", "))
	}
	return nil
}
