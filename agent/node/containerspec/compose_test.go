package containerspec

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
)

func TestComposeResolvConf(t *testing.T) {
	t.Parallel()
	hostResolv := func(bool) string { return "nameserver 192.0.2.1\nsearch lan\n" }
	for want, config := range map[string]*corev1.PodDNSConfig{
		"search lan\noptions ndots:0\n":         {Nameservers: []string{"192.0.2.2"}},
		"search example.org\noptions ndots:0\n": {Searches: []string{"example.org"}},
		"options ndots:0 rotate\n":              {Searches: []string{"."}, Options: []corev1.PodDNSConfigOption{{Name: "rotate"}}},
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{DNSConfig: config}}
		pod.Annotations = map[string]string{podspec.AnnotationNetworks: "shop_default"}
		if got := buildResolv(pod, hostResolv, true); got != "nameserver 169.254.53.53\n"+want {
			t.Errorf("%v: got %q, want the node's resolver and %q", config, got, want)
		}
	}
}
