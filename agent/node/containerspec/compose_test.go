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

func TestOnlyComposePodsShareEtcFiles(t *testing.T) {
	t.Parallel()
	compose := map[string]string{podspec.AnnotationNetworks: "media_default"}
	vpn := corev1.Container{Name: "vpn"}
	client := corev1.Container{Name: "client"}

	for name, tt := range map[string]struct {
		annotations map[string]string
		spec        corev1.PodSpec
		want        string
	}{
		"two services":     {compose, corev1.PodSpec{Containers: []corev1.Container{vpn, client}}, "vpn"},
		"a VPN as sidecar": {compose, corev1.PodSpec{InitContainers: []corev1.Container{vpn}, Containers: []corev1.Container{client}}, "vpn"},
		"one service":      {compose, corev1.PodSpec{Containers: []corev1.Container{vpn}}, ""},
		"a Kubernetes Pod": {nil, corev1.PodSpec{Containers: []corev1.Container{vpn, client}}, ""},
	} {
		pod := &corev1.Pod{Spec: tt.spec}
		pod.Annotations = tt.annotations
		pod.Labels = map[string]string{"app": "vpn"}
		if got := Sandbox(pod, NodeContext{}).EtcOwner; got != tt.want {
			t.Errorf("%s: got the owner %q, want %q", name, got, tt.want)
		}
	}
}
