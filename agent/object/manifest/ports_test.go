package manifest

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// edge is a Pod with host ports and a fully qualified hostname.
const edge = `apiVersion: v1
kind: Pod
metadata:
  name: edge
spec:
  hostname: e1
  subdomain: edges
  setHostnameAsFQDN: true
  dnsPolicy: ClusterFirstWithHostNet
  enableServiceLinks: false
  initContainers:
  - {name: prepare, image: a:1, ports: [{containerPort: 80, hostPort: 80}]}
  - {name: proxy, image: a:1, restartPolicy: Always, ports: [{containerPort: 15000, hostPort: 15000}]}
  containers:
  - name: web
    image: a:1
    ports:
    - containerPort: 8080
      hostPort: 80
    - containerPort: 8081
      hostPort: 443
      hostIP: 192.0.2.1
    - {containerPort: 53, hostPort: 53, protocol: UDP}
    - {containerPort: 53, hostPort: 53}
  - {name: log, image: a:1, ports: [{containerPort: 9000, hostPort: 443, hostIP: 192.0.2.2}]}
`

func TestPodPortErrors(t *testing.T) {
	parseOne(t, edge)
	checkErrors(t, "ports_errors.txt", edge, []mutation{
		{"hostPort: 80\n", "hostPort: 80800\n"},
		{"hostPort: 80\n", "hostPort: 15000\n"},
		{"hostPort: 80\n", "hostPort: 443\n"},
		{"hostPort: 443, hostIP: 192.0.2.2", "hostPort: 443, hostIP: 192.0.2.1"},
		{"hostPort: 443, hostIP: 192.0.2.2", "hostPort: 443, hostIP: 0.0.0.0"},
		{"hostPort: 443, hostIP: 192.0.2.2", "hostIP: 192.0.2.2"},
		{"192.0.2.1", "fd00::1"},
		{"192.0.2.1", "localhost"},
		{"protocol: UDP", "protocol: SCTP"},
		{"hostname: e1", "hostNetwork: true\n  hostname: e1"},
		{"subdomain: edges", "subdomain: edges.example"},
		{"hostname: e1", "hostname: " + strings.Repeat("e", 40)},
		{"ClusterFirstWithHostNet", "ClusterLast"},
	})
}

func TestHostNetworkDefaultsHostPorts(t *testing.T) {
	const text = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {hostNetwork: true, containers: [{name: c, image: 'a:1', ports: [{containerPort: 80}, {containerPort: 81, hostPort: 81}]}]}}"
	row := stored(t, text)
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		t.Fatal(err)
	}
	var got []int32
	for _, p := range pod.Spec.Containers[0].Ports {
		got = append(got, p.HostPort)
	}
	if fmt.Sprint(got) != "[80 81]" {
		t.Errorf("got host ports %v, want [80 81]", got)
	}
	pod.Spec.Containers[0].Ports[0].HostPort = 0 // as an older agent stored it
	row = objecttest.Row(t, pod, 6)
	if _, action, err := parseOne(t, text).Update(row); err != nil || action != Unchanged {
		t.Errorf("applying the same manifest again = %s, %v; want unchanged", action, err)
	}
	if _, action, err := patchRow(row, []byte(`{"metadata":{"labels":{"a":"b"}}}`)); err != nil || action != Configured {
		t.Errorf("patching a label = %s, %v; want configured", action, err)
	}
}

// With hostNetwork, each hostPort defaults to its containerPort. Older agents stored templates
// without that default. The default must not change the template hash, or an upgrade would roll out
// those Deployments again.
func TestImpliedHostPortsKeepHash(t *testing.T) {
	template := parseOne(t, objecttest.Edit(t, objecttest.Deployment, "nodeSelector:", "hostNetwork: true\n      nodeSelector:")).Object.(*appsv1.Deployment).Spec.Template
	port := &template.Spec.Containers[0].Ports[0]
	if port.HostPort != 8080 {
		t.Fatalf("got host port %d, want 8080", port.HostPort)
	}
	with := object.TemplateHash(&template)
	port.HostPort = 0
	if without := object.TemplateHash(&template); with != without {
		t.Errorf("hash is %s with the default host port and %s without it, want them equal", with, without)
	}
	template.Spec.HostNetwork = false
	before := object.TemplateHash(&template)
	port.HostPort = 8080
	if object.TemplateHash(&template) == before {
		t.Error("an explicit host port did not change the hash")
	}
}

func TestFQDN(t *testing.T) {
	for want, spec := range map[string]corev1.PodSpec{
		"":                                      {Hostname: "h"},
		"h.sub.ns.svc." + podspec.ClusterDomain: {Hostname: "h", Subdomain: "sub"},
		"web-1.sub.ns.svc." + podspec.ClusterDomain:   {Subdomain: "sub"},
		"web-1.sub-2.ns.svc." + podspec.ClusterDomain: {Subdomain: "sub-2", HostNetwork: true},
	} {
		if got := podspec.FQDN(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "ns"}, Spec: spec}); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestDeploymentFQDNLength(t *testing.T) {
	spec := "subdomain: d\n      setHostnameAsFQDN: true\n      nodeSelector:"
	parseOne(t, objecttest.Edit(t, objecttest.Deployment, "nodeSelector:", spec))
	text := strings.Replace(objecttest.Edit(t, objecttest.Deployment, "nodeSelector:", spec), "name: web\n  labels", "name: "+strings.Repeat("w", 30)+"\n  labels", 1)
	if _, err := Parse("x.yaml", []byte(text), ""); err == nil || !strings.Contains(err.Error(), "spec.template.spec.setHostnameAsFQDN") {
		t.Errorf("FQDN too long for a hostname: got %v, want an error about setHostnameAsFQDN", err)
	}
}
