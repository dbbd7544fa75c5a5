package checks

import (
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

func TestBaselineHasDeclaredUDPPorts(t *testing.T) {
	publish := func(ports ...int32) []object.Object {
		meta := metav1.ObjectMeta{Labels: map[string]string{release.LabelService: "web"}}
		svc := &corev1.Service{ObjectMeta: meta}
		for _, port := range ports {
			svc.Spec.Ports = append(svc.Spec.Ports, corev1.ServicePort{Protocol: corev1.ProtocolUDP, Port: port})
		}
		return []object.Object{&appsv1.Deployment{ObjectMeta: meta}, svc}
	}
	bound := release.OpenPorts{UDP: map[string][]int32{"web": {53, 69, 5002, 41234}}}
	unknown := release.OpenPorts{UDPUnknown: map[string]bool{"web": true}}

	for name, tt := range map[string]struct {
		open          release.OpenPorts
		live, desired []object.Object
		exposed       []string
		want          []int32
		unchecked     string
	}{
		"published":   {open: bound, live: publish(69), want: []int32{69}},
		"exposed":     {open: bound, live: publish(), exposed: []string{"web:53/udp", "web:69", "db:69/udp"}, want: []int32{53}},
		"not bound":   {open: bound, live: publish(67)},
		"removed":     {open: bound, live: publish(53, 69), desired: publish(53), want: []int32{53}},
		"short range": {open: bound, live: publish(5000, 5001, 5002, 5003), want: []int32{5002}},
		"pool":        {open: bound, live: publish(5000, 5001, 5002, 5003, 5004), unchecked: "UDP port 5002 of web"},
		"older node":  {open: unknown, live: publish(69), unchecked: "UDP port 69 of web"},
	} {
		var got release.Inspection
		Project{Exposed: tt.exposed}.addUDPPorts(&got, tt.open, tt.live, tt.desired)
		if !slices.Equal(got.UDPPorts["web"], tt.want) || strings.Join(got.Unchecked, ", ") != tt.unchecked {
			t.Errorf("%s: got %v and %q, want %v and %q", name, got.UDPPorts, got.Unchecked, tt.want, tt.unchecked)
		}
	}
}
