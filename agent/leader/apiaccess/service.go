package apiaccess

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

// defaultAgentPort is only informational in the Service. Its endpoints have each agent's real port.
const defaultAgentPort = 7373

// newService returns the API's Service, without an address.
func newService(meta metav1.ObjectMeta) *corev1.Service {
	meta.Labels = networking.APIServiceLabels()
	service := &corev1.Service{ObjectMeta: meta, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{
		{Name: networking.APIServicePortName, Port: networking.APIServicePort, TargetPort: intstr.FromInt32(defaultAgentPort)},
	}}}
	object.Default(service)
	return service
}

// assignAddress gives the API's Service the lowest free address. The store never allocates
// [networking.Ranges.APIAddress], but an earlier release may have.
func (c *Controller) assignAddress(service *corev1.Service) error {
	used := map[string]bool{}
	for _, row := range c.Store.List(object.KindService, "", "") {
		other, err := object.Decode[corev1.Service](row)
		if err != nil {
			return err
		}
		used[other.Spec.ClusterIP] = true
	}
	for addr := c.Ranges.APIAddress(); c.Ranges.Services().Contains(addr.Next()); addr = addr.Next() {
		if text := addr.String(); !used[text] {
			service.Spec.ClusterIP = text
			service.Spec.ClusterIPs = []string{text}
			return nil
		}
	}
	return fmt.Errorf("create service %s: no free address in %s", service.Name, c.Ranges.Services())
}
