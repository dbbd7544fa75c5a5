package containerspec

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/runc"
)

func TestOOMScore(t *testing.T) {
	const nodeMemory = 10 << 30
	list := func(memory, cpu string) corev1.ResourceList {
		out := corev1.ResourceList{}
		if memory != "" {
			out[corev1.ResourceMemory] = resource.MustParse(memory)
		}
		if cpu != "" {
			out[corev1.ResourceCPU] = resource.MustParse(cpu)
		}
		return out
	}
	tests := map[string]struct {
		requests, limits corev1.ResourceList
		want             int
	}{
		"guaranteed":            {list("1Gi", "1"), list("1Gi", "1"), -997},
		"no requests":           {nil, nil, 1000},
		"a tenth of the memory": {list("1Gi", ""), nil, 900},
		"tiny request":          {list("1Mi", ""), nil, 999},
		"all memory":            {list("10Gi", ""), nil, 3},
		"CPU only":              {list("", "1"), nil, 999},
	}
	for name, tt := range tests {
		c := corev1.Container{Name: "c", Resources: corev1.ResourceRequirements{Requests: tt.requests, Limits: tt.limits}}
		if got := resources(podWith(c), &c, nodeMemory).OOMScoreAdj; got != tt.want {
			t.Errorf("%s: OOM score adjustment = %d, want %d", name, got, tt.want)
		}
	}
}

func TestSysctlsAndHosts(t *testing.T) {
	c := corev1.Container{Name: "c", Command: []string{"/x"}}
	pod := podWith(c)
	pod.Spec.SecurityContext = &corev1.PodSecurityContext{Sysctls: []corev1.Sysctl{{Name: "net/ipv4/tcp_syncookies", Value: "0"}}}
	pod.Spec.HostAliases = []corev1.HostAlias{{IP: "192.0.2.7", Hostnames: []string{"db", "db.example"}}, {IP: "2001:db8::1", Hostnames: []string{"six"}}}
	spec, err := ContainerSpec(pod, &c, image.Config{}, NodeContext{})
	if err != nil || spec.Sysctls["net.ipv4.tcp_syncookies"] != "0" {
		t.Errorf("sysctls = %v, error %v; want net.ipv4.tcp_syncookies=0", spec.Sysctls, err)
	}
	if want := "192.0.2.7\tdb\tdb.example\n2001:db8::1\tsix\n"; spec.Sandbox.Hosts != want {
		t.Errorf("hosts %q, want %q", spec.Sandbox.Hosts, want)
	}
}

// Admission and the driver must accept the same ulimits.
func TestUlimitListsAgree(t *testing.T) {
	a := podspec.UlimitNames()
	b := runc.UlimitNames()
	slices.Sort(a)
	slices.Sort(b)
	if !slices.Equal(a, b) || podspec.Unlimited != container.Unlimited {
		t.Errorf("admission accepts %s\nthe driver accepts %s", strings.Join(a, " "), strings.Join(b, " "))
	}
}

func TestUlimitsReachTheContainer(t *testing.T) {
	pod := podWith(corev1.Container{Name: "c"})
	pod.Annotations = map[string]string{podspec.AnnotationUlimit + "nofile": "1024:4096", podspec.AnnotationUlimit + "core": "-1"}
	spec, err := ContainerSpec(pod, &pod.Spec.Containers[0], image.Config{Cmd: []string{"x"}}, NodeContext{})
	want := []container.Ulimit{{Name: "core", Soft: container.Unlimited, Hard: container.Unlimited}, {Name: "nofile", Soft: 1024, Hard: 4096}}
	if err != nil || !slices.Equal(spec.Ulimits, want) {
		t.Errorf("ulimits = %v, error %v; want %v", spec.Ulimits, err, want)
	}
}

func TestCapabilityListsAgree(t *testing.T) {
	a := object.DefaultCapabilities()
	b := container.DefaultCapabilities()
	slices.Sort(a)
	slices.Sort(b)
	if !slices.Equal(a, b) {
		t.Errorf("admission accepts %s\nthe driver accepts %s", strings.Join(a, " "), strings.Join(b, " "))
	}
}

func TestSysctlListsAgree(t *testing.T) {
	a := podspec.SafeSysctls()
	b := runc.SafeSysctls()
	slices.Sort(a)
	slices.Sort(b)
	if !slices.Equal(a, b) {
		t.Errorf("admission accepts %s\nthe driver accepts %s", strings.Join(a, " "), strings.Join(b, " "))
	}
}

func TestSandboxSharedNamespaces(t *testing.T) {
	yes := true
	pod := podWith(corev1.Container{Name: "c"})
	pod.Spec.ShareProcessNamespace = &yes
	pod.Spec.HostIPC = true
	pod.Spec.HostPID = true
	got := Sandbox(pod, NodeContext{})
	if !got.SharePIDs || !got.HostPIDs || !got.HostIPC {
		t.Errorf("sandbox = %+v, want SharePIDs, HostPIDs and HostIPC", got)
	}

	got = Sandbox(podWith(corev1.Container{Name: "c"}), NodeContext{})
	if got.SharePIDs || got.HostPIDs || got.HostIPC {
		t.Errorf("sandbox = %+v, want no shared namespaces", got)
	}
	if err := Permit("team", container.Spec{Sandbox: container.Sandbox{HostPIDs: true}}); err == nil || !strings.Contains(err.Error(), object.AnnotationPrivileged) {
		t.Errorf("Permit with hostPID = %v, want an error that names the annotation", err)
	}
}
