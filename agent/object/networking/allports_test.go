package networking

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func FuzzMemberships(f *testing.F) {
	f.Add("front/web,front/www,back/web", "back/172.20.0.5")
	f.Add("front/web", "front/10.96.0.1")
	f.Add("front/web", "front/169.254.53.53")
	f.Add("front/a b", "")
	f.Add("", "front/172.20.0.5")
	f.Fuzz(func(t *testing.T, names, addresses string) {
		s := &corev1.Service{}
		s.Annotations = map[string]string{AnnotationNetworkNames: names, AnnotationNetworkAddresses: addresses}
		networks, err := Memberships(s)
		if err != nil {
			return
		}
		for network, m := range networks {
			if len(m.Names) == 0 || strings.ContainsAny(network+strings.Join(m.Names, ""), " \n/,") {
				t.Errorf("accepted the names %q on %q", m.Names, network)
			}
			if a := m.Addr; a.Is6() || a.IsLoopback() || a.IsLinkLocalUnicast() {
				t.Errorf("accepted the address %s", a)
			}
		}
	})
}
