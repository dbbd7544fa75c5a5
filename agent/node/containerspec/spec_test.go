package containerspec

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/image"
)

func podWith(c corev1.Container) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "shop", UID: "u1", Labels: map[string]string{"app": "web"}},
		Spec:       corev1.PodSpec{NodeName: "n2", Containers: []corev1.Container{c}},
	}
}

func ptr[T any](v T) *T { return &v }

func TestCommandAndArgumentsCombineAsInKubernetes(t *testing.T) {
	img := image.Config{Entrypoint: []string{"/ep"}, Cmd: []string{"c1", "c2"}, Env: []string{"LANG=C"}}
	tests := map[string]struct {
		command, args, want []string
	}{
		"neither":                                {want: []string{"/ep", "c1", "c2"}},
		"args only":                              {args: []string{"a"}, want: []string{"/ep", "a"}},
		"command only":                           {command: []string{"/x"}, want: []string{"/x"}},
		"both":                                   {command: []string{"/x"}, args: []string{"a"}, want: []string{"/x", "a"}},
		"variables are expanded":                 {command: []string{"/x", "$(GREETING) $(NAME)"}, want: []string{"/x", "hello web-1"}},
		"unknown variable":                       {command: []string{"/x", "$(NOBODY)"}, want: []string{"/x", "$(NOBODY)"}},
		"escaped dollar":                         {command: []string{"/x", "$$(GREETING)"}, want: []string{"/x", "$(GREETING)"}},
		"unclosed reference and trailing dollar": {command: []string{"/x", "$(GREETING", "$"}, want: []string{"/x", "$(GREETING", "$"}},
		"image variables are not expanded":       {command: []string{"/x", "$(LANG) $(PATH)"}, want: []string{"/x", "$(LANG) $(PATH)"}},
		"dollar without parentheses":             {command: []string{"/x", "$HOME"}, want: []string{"/x", "$HOME"}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			c := corev1.Container{Name: "c", Command: tt.command, Args: tt.args, Env: []corev1.EnvVar{
				{Name: "GREETING", Value: "hello"},
				{Name: "NAME", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.name"}}},
			}}
			spec, err := ContainerSpec(podWith(c), &c, img, NodeContext{HostIP: "10.0.0.2"})
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, spec.Args); diff != "" {
				t.Errorf("args (-want +got):\n%s", diff)
			}
		})
	}
}

func TestPodEnvOverridesImage(t *testing.T) {
	img := image.Config{Env: []string{"PATH=/opt/bin", "MODE=slow", "KEEP=1"}}
	field := func(path string) *corev1.EnvVarSource {
		return &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: path}}
	}
	c := corev1.Container{Name: "c", Command: []string{"/x"}, Env: []corev1.EnvVar{
		{Name: "MODE", Value: "fast"},
		{Name: "TWICE", Value: "$(MODE)$(MODE)"},
		{Name: "NODE", ValueFrom: field("spec.nodeName")},
		{Name: "HOST", ValueFrom: field("status.hostIP")},
		{Name: "APP", ValueFrom: field("metadata.labels['app']")},
	}}
	spec, err := ContainerSpec(podWith(c), &c, img, NodeContext{HostIP: "10.0.0.2"})
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"PATH=/opt/bin", "HOSTNAME=web-1", "MODE=fast", "KEEP=1", "TWICE=fastfast", "NODE=n2", "HOST=10.0.0.2", "APP=web"}
	if diff := cmp.Diff(want, spec.Env); diff != "" {
		t.Errorf("env (-want +got):\n%s", diff)
	}
}

func TestMissingCommand(t *testing.T) {
	c := corev1.Container{Name: "c"}
	if _, err := ContainerSpec(podWith(c), &c, image.Config{}, NodeContext{}); err == nil || !strings.Contains(err.Error(), "no command specified") {
		t.Errorf("ContainerSpec = %v, want an error about the missing command", err)
	}
}

func TestSecurityContext(t *testing.T) {
	tests := map[string]struct {
		pod  *corev1.PodSecurityContext
		c    *corev1.SecurityContext
		user string // the image's user
		want container.Spec
		err  string
	}{
		"the image's user":                    {user: "redis", want: container.Spec{User: "redis"}},
		"the container's user wins":           {user: "redis", pod: &corev1.PodSecurityContext{RunAsUser: ptr(int64(5))}, c: &corev1.SecurityContext{RunAsUser: ptr(int64(7)), RunAsGroup: ptr(int64(8))}, want: container.Spec{User: "7:8"}},
		"falls back to the Pod's user":        {user: "redis", pod: &corev1.PodSecurityContext{RunAsUser: ptr(int64(5))}, want: container.Spec{User: "5"}},
		"a group alone keeps the user":        {user: "redis:redis", c: &corev1.SecurityContext{RunAsGroup: ptr(int64(8))}, want: container.Spec{User: "redis:8"}},
		"runAsNonRoot rejects root":           {c: &corev1.SecurityContext{RunAsNonRoot: ptr(true)}, err: "would run as root"},
		"runAsNonRoot rejects a padded 0":     {user: "00", c: &corev1.SecurityContext{RunAsNonRoot: ptr(true)}, err: "would run as root"},
		"runAsNonRoot rejects a user name":    {user: "toor", c: &corev1.SecurityContext{RunAsNonRoot: ptr(true)}, err: "non-numeric user"},
		"runAsNonRoot accepts a numeric user": {user: "7", c: &corev1.SecurityContext{RunAsNonRoot: ptr(true)}, want: container.Spec{User: "7"}},
		"capabilities and a read-only root":   {c: &corev1.SecurityContext{ReadOnlyRootFilesystem: ptr(true), Capabilities: &corev1.Capabilities{Add: []corev1.Capability{"NET_ADMIN"}, Drop: []corev1.Capability{"ALL"}}}, want: container.Spec{Security: container.Security{ReadOnlyRoot: true, AddCapabilities: []string{"NET_ADMIN"}, DropCapabilities: []string{"ALL"}}}},
		"groups":                              {pod: &corev1.PodSecurityContext{SupplementalGroups: []int64{3, 4}}, want: container.Spec{Groups: []uint32{3, 4}}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			c := corev1.Container{Name: "c", Command: []string{"/x"}, SecurityContext: tt.c}
			pod := podWith(c)
			pod.Spec.SecurityContext = tt.pod
			got, err := ContainerSpec(pod, &c, image.Config{User: tt.user}, NodeContext{})
			if tt.err != "" {
				if err == nil || !strings.Contains(err.Error(), tt.err) {
					t.Fatalf("ContainerSpec = %v, want an error with %q", err, tt.err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			got = container.Spec{User: got.User, Groups: got.Groups, Security: got.Security}
			got.Security.AllowPrivilegeEscalation = false // covered by the next test
			if diff := cmp.Diff(tt.want, got, cmpopts.EquateComparable(netip.Addr{})); diff != "" {
				t.Errorf("spec (-want +got):\n%s", diff)
			}
		})
	}
}

// As in Kubernetes, sudo and other setuid programs work unless the Pod disables privilege
// escalation.
func TestAllowPrivilegeEscalation(t *testing.T) {
	for name, tt := range map[string]struct {
		c    *corev1.SecurityContext
		want bool
	}{
		"no security context": {want: true}, "field unset": {c: &corev1.SecurityContext{}, want: true},
		"allowed": {c: &corev1.SecurityContext{AllowPrivilegeEscalation: ptr(true)}, want: true},
		"denied":  {c: &corev1.SecurityContext{AllowPrivilegeEscalation: ptr(false)}},
	} {
		c := corev1.Container{Name: "c", Command: []string{"/x"}, SecurityContext: tt.c}
		if got, err := ContainerSpec(podWith(c), &c, image.Config{}, NodeContext{}); err != nil || got.Security.AllowPrivilegeEscalation != tt.want {
			t.Errorf("%s: AllowPrivilegeEscalation = %v, error %v; want %v", name, got.Security.AllowPrivilegeEscalation, err, tt.want)
		}
	}
}

// With runAsGroup, the user keeps its supplementary groups from the image. As in Docker, the user
// has no supplementary groups if the image itself specifies a group.
func TestRunAsGroupKeepsImageGroups(t *testing.T) {
	for name, tt := range map[string]struct {
		c    *corev1.SecurityContext
		want bool
	}{
		"image's group":            {},
		"runAsGroup":               {c: &corev1.SecurityContext{RunAsGroup: ptr(int64(8))}, want: true},
		"runAsUser and runAsGroup": {c: &corev1.SecurityContext{RunAsUser: ptr(int64(7)), RunAsGroup: ptr(int64(8))}, want: true},
	} {
		c := corev1.Container{Name: "c", Command: []string{"/x"}, SecurityContext: tt.c}
		if got, err := ContainerSpec(podWith(c), &c, image.Config{User: "redis:redis"}, NodeContext{}); err != nil || got.UserGroups != tt.want {
			t.Errorf("%s: UserGroups = %v, error %v; want %v", name, got.UserGroups, err, tt.want)
		}
	}
}

func TestComposeServiceWithAGroupDropsImageGroups(t *testing.T) {
	c := corev1.Container{Name: "c", Command: []string{"/x"}, SecurityContext: &corev1.SecurityContext{RunAsUser: ptr(int64(7)), RunAsGroup: ptr(int64(8))}}
	pod := podWith(c)
	pod.Labels = map[string]string{release.LabelProject: pod.Namespace}
	pod.Annotations = map[string]string{release.AnnotationImageDigests: "c=sha256:0"}

	if got, err := ContainerSpec(pod, &c, image.Config{}, NodeContext{}); err != nil || got.UserGroups {
		t.Errorf("UserGroups = %v, error %v; want false", got.UserGroups, err)
	}
}

func TestResourcesBecomeLimitsAndOOMOrder(t *testing.T) {
	list := func(cpu, memory string) corev1.ResourceList {
		out := corev1.ResourceList{}
		if cpu != "" {
			out[corev1.ResourceCPU] = resource.MustParse(cpu)
		}
		if memory != "" {
			out[corev1.ResourceMemory] = resource.MustParse(memory)
		}
		return out
	}
	tests := map[string]struct {
		requests, limits corev1.ResourceList
		want             container.Resources
		class            corev1.PodQOSClass
	}{
		"best effort":             {want: container.Resources{PIDs: defaultPIDs, OOMScoreAdj: oomBestEffort}, class: corev1.PodQOSBestEffort},
		"burstable":               {requests: list("", "64Mi"), limits: list("500m", "64Mi"), want: container.Resources{CPUMilli: 500, MemoryBytes: 64 << 20, MemoryRequest: 64 << 20, PIDs: defaultPIDs, OOMScoreAdj: 500}, class: corev1.PodQOSBurstable},
		"guaranteed":              {requests: list("1", "1Gi"), limits: list("1", "1Gi"), want: container.Resources{CPUMilli: 1000, CPUShares: 1000, MemoryBytes: 1 << 30, MemoryRequest: 1 << 30, PIDs: defaultPIDs, OOMScoreAdj: oomGuaranteed}, class: corev1.PodQOSGuaranteed},
		"CPU request sets shares": {requests: list("250m", ""), want: container.Resources{CPUShares: 250, PIDs: defaultPIDs, OOMScoreAdj: 999}, class: corev1.PodQOSBurstable},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			c := corev1.Container{Name: "c", Resources: corev1.ResourceRequirements{Requests: tt.requests, Limits: tt.limits}}
			pod := podWith(c)
			if diff := cmp.Diff(tt.want, resources(pod, &c, 128<<20)); diff != "" {
				t.Errorf("resources (-want +got):\n%s", diff)
			}
			if got := QOSClass(pod); got != tt.class {
				t.Errorf("class %s, want %s", got, tt.class)
			}
		})
	}
}

// A Pod's CPU weight is the sum of its containers' weights. A Pod on the host network has the
// host's name.
func TestSandboxSharesAndHostname(t *testing.T) {
	half := corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("500m")}}
	pod := podWith(corev1.Container{Name: "a", Resources: half})
	pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Name: "b", Resources: half}, corev1.Container{Name: "c"})
	node := NodeContext{Hostname: "metal"}
	if got := Sandbox(pod, node); got.CPUShares != 1000 || got.Hostname != "web-1" {
		t.Errorf("sandbox = %+v, want 1000 CPU shares and the hostname web-1", got)
	}
	pod.Spec.HostNetwork = true
	pod.Spec.Hostname = "mine"
	if got := Sandbox(pod, node); got.Hostname != "metal" {
		t.Errorf("hostname on the host network = %s, want metal", got.Hostname)
	}
}

func TestHostNames(t *testing.T) {
	yes := true
	for want, spec := range map[string]corev1.PodSpec{
		"web-1": {}, "h": {Hostname: "h", Subdomain: "sub"}, "k": {Hostname: "k", SetHostnameAsFQDN: &yes},
		"h.sub.ns.svc.cluster.local": {Hostname: "h", Subdomain: "sub", SetHostnameAsFQDN: &yes},
	} {
		if got := podHostname(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "ns"}, Spec: spec}); got != want {
			t.Errorf("podHostname = %s, want %s", got, want)
		}
	}
}

// `hostname -f` prints the first name on the /etc/hosts line that contains the hostname.
func TestFQDNComesFirstInHosts(t *testing.T) {
	yes := true
	for want, spec := range map[string]corev1.PodSpec{
		"":                                   {Hostname: "h"},
		"h.sub.ns.svc.cluster.local h":       {Hostname: "h", Subdomain: "sub"},
		"web-1.s.ns.svc.cluster.local web-1": {Subdomain: "s", SetHostnameAsFQDN: &yes},
	} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "ns"}, Spec: spec}
		if got := Sandbox(pod, NodeContext{}).Names; got != want {
			t.Errorf("names in /etc/hosts = %q, want %q", got, want)
		}
	}
}

func TestSubPathDot(t *testing.T) {
	for sub, want := range map[string]string{".": "", "./": "", "./x/": "x"} {
		if got, err := SubPath(&corev1.VolumeMount{SubPath: sub}, nil); got != want || err != nil {
			t.Errorf("SubPath(%q) = %q, %v; want %q", sub, got, err, want)
		}
	}
}
