package store

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/internal/project/composenet"
)

func projectOn(network, subnet, address string) string {
	gateway := netip.MustParsePrefix(subnet).Addr().Next()
	return fmt.Sprintf(`{apiVersion: skein.dev/v1, kind: ProjectNetwork, metadata: {name: project},
		spec: {networks: [{name: %s, subnet: %s, gateway: %s, addresses: {app: %s}}]}}`, network, subnet, gateway, address)
}

func TestSubnetMustNotOverlapTheCluster(t *testing.T) {
	t.Parallel()
	_, apply := portsFixture(t)

	apply(projectOn("lan", "192.0.2.0/24", "192.0.2.9"), "overlaps the network of node n1")
	apply(projectOn("pods", "10.64.3.0/24", "10.64.3.9"), "overlaps the Pod range")
	apply(projectOn("services", "10.96.0.0/24", "10.96.0.9"), "overlaps the Service range")
}

func TestFixedAddressBelongsToOneProject(t *testing.T) {
	t.Parallel()
	s, apply := portsFixture(t)
	addr := netip.MustParseAddr("172.30.0.53")
	dns := &projectnetwork.ProjectNetwork{ObjectMeta: metav1.ObjectMeta{Name: composenet.ProjectName, Namespace: "dns", UID: "u"}}
	dns.Spec.Networks = []composenet.Network{{Name: "shared", Addresses: map[string]netip.Addr{"resolver": addr}}}
	dns.Status.Addresses = []composenet.Address{{Network: "shared", Service: "resolver", Address: addr}}
	put(t, s, dns, 0)

	apply(projectOn("shared", "172.30.0.0/24", "172.30.0.53"), "refused: 172.30.0.53 on the network shared is already the address of resolver in project dns")
	apply(projectOn("shared", "172.30.0.0/24", "172.30.0.54"), "applied")
	apply(projectOn("other", "172.30.0.0/24", "172.30.0.53"), "applied")

	// A project that has moved back keeps its origin, and Docker may then give it another address.
	moving := func(address string) string {
		return strings.Replace(projectOn("shared", "172.30.0.0/24", address), "spec: {", "spec: {origin: {node: n1}, ", 1)
	}
	apply(moving("172.30.0.54"), "applied")
	apply(moving("172.30.0.53"), "applied")
}

func TestWorkloadStaysOnTheNetworksOfAnIsolatedProject(t *testing.T) {
	t.Parallel()
	const (
		label      = "app.kubernetes.io/part-of: default"
		annotation = "compose.skein.dev/networks: default_default"
		refused    = "refused: the change takes deployment/web off the networks of project default"
	)
	project := func(isolated bool) string {
		return fmt.Sprintf("{apiVersion: skein.dev/v1, kind: ProjectNetwork, metadata: {name: project}, spec: {isolated: %t}}", isolated)
	}
	web := func(label, annotation string) string {
		return fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}},
			template: {metadata: {labels: {app: web, %s}, annotations: {%s}}, spec: {containers: [{name: c, image: "a:1"}]}}}}`, label, annotation)
	}
	s, apply := portsFixture(t)

	apply(project(false), "applied")
	apply(web(label, annotation), "applied")
	apply(web(label, ""), "applied")
	apply(web(label, annotation), "applied")

	apply(project(true), "applied")
	apply(web(label, ""), refused)
	apply(web("", annotation), refused)
	apply(web(label, annotation+"-2"), "applied")

	if _, err := s.Apply(t.Context(), admin, manifests(t, web(label, "")), ApplyOptions{DryRun: true}); err != nil {
		t.Errorf("the plan of a release: %v", err)
	}
	release := admin
	release.InOperation = true
	if _, err := s.Apply(t.Context(), release, manifests(t, web(label, "")), ApplyOptions{}); err != nil {
		t.Errorf("a release: %v", err)
	}
}
