package clusterbackups

import (
	"fmt"
	"slices"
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

	opened := publicPorts(svc)
	if row, exists := store.Get(object.KeyOf(svc)); exists {
		current, err := object.Decode[corev1.Service](row)
		if err != nil {
			return err
		}
		opened = slices.DeleteFunc(opened, func(port string) bool { return slices.Contains(publicPorts(current), port) })
	}

	if len(opened) > 0 {
		r.warn("%s exposes %s again, as it did at the time of the backup", describe(svc), strings.Join(opened, ", "))
	}
	return nil
}

// publicPorts returns the ports at which a Service admits clients from any address.
func publicPorts(svc *corev1.Service) (ports []string) {
	if !networking.Balanced(svc) || len(svc.Spec.LoadBalancerSourceRanges) > 0 {
		return nil
	}
	for _, p := range svc.Spec.Ports {
		ports = append(ports, fmt.Sprintf("%d/%s", p.Port, p.Protocol))
	}
	return ports
}
