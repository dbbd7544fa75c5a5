package containerspec

import (
	"log/slog"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"

	"github.com/skein-dev/skein/runtime/image"
)

const hostConf = "# ours\nnameserver 192.0.2.1\nsearch old.example\nsearch lan.example corp.example\noptions timeout:1 rotate\nsortlist 10.0.0.0\n"

func TestResolv(t *testing.T) {
	two := "2"
	all := &corev1.PodDNSConfig{
		Nameservers: []string{"192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"}, Searches: []string{"my.example", "lan.example"},
		Options: []corev1.PodDNSConfigOption{{Name: "timeout", Value: &two}, {Name: "edns0"}},
	}
	tests := map[string]struct {
		policy      corev1.DNSPolicy
		hostNetwork bool
		config      *corev1.PodDNSConfig
		want        string
	}{
		"image default":               {want: ""},
		"ClusterFirst with dnsConfig": {policy: corev1.DNSClusterFirst, config: &corev1.PodDNSConfig{Searches: []string{"my.example"}}, want: "search my.example\n"},
		"Default":                     {policy: corev1.DNSDefault, want: "nameserver 192.0.2.1\nsearch lan.example corp.example\noptions timeout:1 rotate\n"},
		"host network":                {hostNetwork: true, want: "nameserver 127.0.0.53\n"},
		"None":                        {policy: corev1.DNSNone, hostNetwork: true, config: &corev1.PodDNSConfig{Nameservers: []string{"2001:db8::1"}}, want: "nameserver 2001:db8::1\n"},
		"both": {
			policy: corev1.DNSDefault, config: all,
			want: "nameserver 192.0.2.1\nnameserver 192.0.2.2\nnameserver 192.0.2.3\nsearch lan.example corp.example my.example\noptions rotate timeout:2 edns0\n",
		},
	}
	hostResolv := func(hostNetwork bool) string {
		if hostNetwork {
			return "nameserver 127.0.0.53\n"
		}
		return hostConf
	}
	for name, tt := range tests {
		c := corev1.Container{Name: "c", Command: []string{"/x"}}
		pod := podWith(c)
		pod.Spec.DNSPolicy = tt.policy
		pod.Spec.HostNetwork = tt.hostNetwork
		pod.Spec.DNSConfig = tt.config
		spec, err := ContainerSpec(pod, &c, image.Config{}, NodeContext{Resolv: hostResolv})
		if err != nil || spec.Sandbox.Resolv != tt.want {
			t.Errorf("%s: ContainerSpec returned error %v and resolv.conf %q, want %q", name, err, spec.Sandbox.Resolv, tt.want)
		}
	}
}

func TestOnlyLoopback(t *testing.T) {
	for text, want := range map[string]bool{
		"":                                  false,
		"nameserver 127.0.0.53":             true,
		"nameserver ::1":                    true,
		hostConf:                            false,
		"nameserver 127.0.0.1\n" + hostConf: false,
		"nameserver x":                      false,
	} {
		if got := OnlyLoopback(text); got != want {
			t.Errorf("OnlyLoopback(%q) = %v, want %v", text, got, want)
		}
	}
}

func TestDockerResolverRedirect(t *testing.T) {
	for name, tt := range map[string]struct {
		label       string
		hostNetwork bool
		plain       bool
		want        string
	}{
		"Compose project":                {label: "shop", want: "127.0.0.11"},
		"other application":              {label: "chart", want: "invalid IP"},
		"chart named like its namespace": {label: "shop", plain: true, want: "invalid IP"},
		"no label":                       {want: "invalid IP"},
		"host network":                   {label: "shop", hostNetwork: true, want: "invalid IP"},
	} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Labels: map[string]string{labelPartOf: tt.label}}}
		pod.Spec.HostNetwork = tt.hostNetwork
		config := NewPodConfig(nil, slog.New(slog.DiscardHandler))
		config.Update(&skeinv1.SourcesResponse{Policy: &skeinv1.NamespacePolicy{Namespace: "shop", NoProject: tt.plain}})
		got := Sandbox(pod, NodeContext{ClusterDNS: true, Sources: config, PodIP: "10.64.0.1"}).Resolver
		if got.From.String() != tt.want || got.From.IsValid() && got.To.String() != clusterResolver {
			t.Errorf("%s: redirect from %s to %s, want from %s", name, got.From, got.To, tt.want)
		}
	}
}
