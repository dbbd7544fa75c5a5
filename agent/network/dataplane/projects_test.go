package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

const (
	webPod  = "10.64.0.1" // in the project default
	blogPod = "10.64.0.2" // in another project
)

func project(namespace string, spec composenet.ProjectSpec) *projectnetwork.ProjectNetwork {
	return &projectnetwork.ProjectNetwork{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: composenet.ProjectName}, Spec: spec}
}

func memberPod(namespace, service, networks string, ports ...corev1.ContainerPort) *corev1.Pod {
	pod := projectPod(service, ports...)
	pod.Namespace = namespace
	pod.Labels = map[string]string{release.LabelProject: namespace, labelService: service}
	pod.Annotations = map[string]string{podspec.AnnotationNetworks: networks}
	return pod
}

func publishedService() *corev1.Service {
	s := web()
	s.Name = "web-published"
	s.Labels = map[string]string{release.LabelProject: "default"}
	s.Spec.ClusterIP = "10.96.0.8"
	s.Spec.Type = corev1.ServiceTypeLoadBalancer
	s.Spec.Ports[0].Name = "http"
	s.Spec.Ports[0].NodePort = 0
	return s
}

func (w *fixture) expectAdmitted(client string, port uint16, want bool) {
	w.Helper()
	server := netip.AddrPortFrom(netip.MustParseAddr(webPod), port)
	w.expectEqual(fmt.Sprintf("%s is admitted to port %d", client, port), want, func() any {
		return w.table.Admits(netip.MustParseAddr(client), loadbalancer.TCP, server)
	})
}

func TestIsolatedProjectAdmits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.put(project("default", composenet.ProjectSpec{Isolated: true}), testNode("n2", "192.0.2.2", "10.64.1.0/24"))
		loopback := corev1.ContainerPort{ContainerPort: 81, HostPort: 8081, HostIP: "127.0.0.1"}
		w.startPod(memberPod("default", "web", "front", loopback, corev1.ContainerPort{ContainerPort: 82, HostPort: 8082}), webPod)
		w.startPod(memberPod("blog", "app", "blog_default"), blogPod)
		w.startPod(memberPod("proxy", "caddy", "other,front"), "10.64.0.3")

		w.expectAdmitted("10.64.0.3", 6379, true)
		w.expectAdmitted("192.0.2.2", 6379, true)
		w.expectAdmitted(blogPod, 6379, false)
		w.expectAdmitted(blogPod, 81, false)
		w.expectAdmitted(blogPod, 82, true)

		w.put(composeService())
		w.expectAdmitted(blogPod, 80, false)
		w.put(publishedService())
		w.expectAdmitted(blogPod, 80, true)
		w.remove(publishedService())
		w.expectAdmitted(blogPod, 80, false)

		ipv6Only := publishedService()
		ipv6Only.Annotations = map[string]string{composenet.AnnotationIPv6Only: "http"}
		w.put(ipv6Only)
		w.expectAdmitted("250.17.3.9", 80, true)
		w.expectAdmitted(blogPod, 80, false)

		sealing := &object.ResolvedNetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web" + composenet.SealedSuffix}}
		w.put(publishedService(), sealing)
		w.expectAdmitted(blogPod, 80, false)
		w.expectAdmitted(blogPod, 82, false)

		// The list is outdated for this node's own addresses.
		remote := project("proxy", composenet.ProjectSpec{})
		remote.Status.Members = []composenet.Member{{Service: "caddy", Networks: []string{"front"}, Pods: parseAddrs([]string{blogPod, "10.64.1.1"})}}
		w.put(remote)
		w.expectAdmitted("10.64.1.1", 6379, true)
		w.expectAdmitted(blogPod, 6379, false)
	})
}

func TestPoliciesInIsolatedProject(t *testing.T) {
	t.Parallel()
	const neighbor = "10.64.0.3"
	for role, want := range map[networking.ProjectRole]struct{ blog, neighbor bool }{
		"":                           {blog: true},
		networking.AddsToProject:     {blog: true, neighbor: true},
		networking.PrecedesIsolation: {neighbor: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t)
			policy := &object.ResolvedNetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "blog"}}
			policy.Spec.Ingress = &[]object.ResolvedRule{{Peers: []string{blogPod}}}
			policy.Spec.InProject = role
			w.put(project("default", composenet.ProjectSpec{Isolated: true}), policy)
			w.startPod(memberPod("default", "web", "front"), webPod)
			w.startPod(memberPod("default", "db", "front"), neighbor)

			w.expectAdmitted(blogPod, 80, want.blog)
			w.expectAdmitted(neighbor, 80, want.neighbor)
		})
	}
}

func TestForeignConnectionsAreNotedBeforeIsolation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.put(project("default", composenet.ProjectSpec{}))
		w.startPod(memberPod("default", "web", "front"), webPod)
		job := memberPod("blog", "backup", "blog_default")
		w.startPod(job, blogPod)

		w.expectAdmitted(blogPod, 5432, true)
		w.endPod(job)
		w.expectAdmitted("10.64.0.3", 5432, true)
		w.startPod(memberPod("proxy", "caddy", "front"), "10.64.0.3") // its first packet was early

		w.expectEqual("foreign connections", "[{default web tcp 5432 10.64.0.2 blog backup false}] <nil>", func() any {
			return strings.ToLower(fmt.Sprint(w.dp.ForeignConnections("default")))
		})
	})
}

func TestServicesHaveAddressesInSubnet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		docker := &projectnetwork.DockerNetwork{ObjectMeta: metav1.ObjectMeta{Name: "front"}, Spec: composenet.Docker{
			Name: "front", Node: "n1", Subnet: netip.MustParsePrefix("172.18.0.0/16"), Gateway: netip.MustParseAddr("172.18.0.1"),
		}}
		shop := project("default", composenet.ProjectSpec{Isolated: true, Networks: []composenet.Network{{Name: "front"}}})
		w.put(docker, shop, composeService())

		pod := memberPod("default", "web", "front")
		if err := w.dp.Admit(t.Context(), pod, netip.MustParseAddr(webPod)); err == nil || !strings.Contains(err.Error(), "no address on the network front") {
			t.Fatalf("without an address, Admit returns %v", err)
		}

		proxy := project("proxy", composenet.ProjectSpec{Isolated: true})
		shop.Status.Addresses = []composenet.Address{{Network: "front", Service: "web", Address: netip.MustParseAddr("172.18.0.2")}}
		proxy.Status.Addresses = []composenet.Address{{Network: "front", Service: "caddy", Address: netip.MustParseAddr("172.18.0.9")}}
		proxy.Status.Members = []composenet.Member{{Service: "caddy", Networks: []string{"front"}, Pods: parseAddrs([]string{"10.64.1.1", "10.64.1.2"})}}
		w.put(shop, proxy)
		w.startPod(pod, webPod)

		subnets := w.table.Config().Subnets
		w.expectEqual("host", "map[172.18.0.2:10.96.0.7]", func() any { return subnets.Host })
		w.expectEqual("gateways", "map[10.64.0.1:172.18.0.1]", func() any { return subnets.Gateways })
		for ends, want := range map[[2]string]string{
			{"10.64.1.1", webPod}: "172.18.0.9", {"10.64.1.2", webPod}: "172.18.0.9", {webPod, "172.18.0.1"}: "172.18.0.2",
			{webPod, "192.0.2.1"}: "172.18.0.2",
		} {
			key := loadbalancer.Ends{Client: netip.MustParseAddr(ends[0]), Server: netip.MustParseAddr(ends[1])}
			w.expectEqual(fmt.Sprint("source of ", ends), want, func() any { return subnets.Sources[key] })
		}

		w.dp.SetTakenSubnets([]string{"front"})
		w.expectEqual("host, with a taken subnet", "map[]", func() any { return w.table.Config().Subnets.Host })
		w.expectEqual("condition", true, func() any { return strings.Contains(w.dp.NodeConditions()[0].Message, "another network in Docker") })

		shop.Spec.ClusterAddresses = true
		w.put(shop)
		w.expectEqual("with cluster addresses", "{map[] map[] map[]}", func() any { return w.table.Config().Subnets })
	})
}

func TestInternalNetworkIsNotTheWayToTheHost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		shop := project("default", composenet.ProjectSpec{Isolated: true})
		for name, subnet := range map[string]string{"back": "172.18.0.0/16", "front": "172.19.0.0/16"} {
			prefix := netip.MustParsePrefix(subnet)
			gateway := prefix.Addr().Next()
			spec := composenet.Docker{Name: name, Node: "n1", Subnet: prefix, Gateway: gateway, Internal: name == "back"}
			w.put(&projectnetwork.DockerNetwork{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: spec})
			shop.Status.Addresses = append(shop.Status.Addresses, composenet.Address{Network: name, Service: "web", Address: gateway.Next()})
		}
		w.put(shop)
		w.startPod(memberPod("default", "web", "back,front"), webPod)

		subnets := w.table.Config().Subnets
		toNode := loadbalancer.Ends{Client: netip.MustParseAddr(webPod), Server: netip.MustParseAddr("192.0.2.1")}
		w.expectEqual("gateways", "map[10.64.0.1:172.19.0.1]", func() any { return subnets.Gateways })
		w.expectEqual("source toward the node", "172.19.0.2", func() any { return subnets.Sources[toNode] })
	})
}

func (w *fixture) relayPorts() any {
	var out []string
	for _, p := range w.relay.Config().Ports {
		out = append(out, fmt.Sprint(p.Socket, ">", p.Target))
	}
	return strings.Join(out, " ")
}

// loopbackPorts are the relay's ports for publishedService.
const loopbackPorts = "127.0.0.1:80/TCP>192.0.2.1:80 127.0.1.1:80/TCP>192.0.2.1:80"

func TestRelayPorts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		names := composeService()
		published := publishedService()
		w.put(names, published)
		w.expectEqual("without IPv6", loopbackPorts, w.relayPorts)

		hostIsLocal := func() any { return w.relay.Config().Ports[0].HostIsLocal }
		w.expectEqual("HostIsLocal outside a project", false, hostIsLocal)
		w.put(project("default", composenet.ProjectSpec{Isolated: true}))
		w.expectEqual("HostIsLocal in a project", true, hostIsLocal)

		other := memberPod("blog", "app", "blog_default", corev1.ContainerPort{ContainerPort: 80, HostPort: 8081, HostIP: "127.0.0.1"})
		w.startPod(other, blogPod)
		names.Annotations[composenet.AnnotationIPv6Ports] = "[::]:80/TCP,[::]:8081/TCP"
		w.put(names)
		w.expectEqual("another project's port stays closed",
			"127.0.0.1:80/TCP>192.0.2.1:80 127.0.0.1:8081/TCP>127.0.0.1:8081 127.0.1.1:80/TCP>192.0.2.1:80 [::]:80/TCP>192.0.2.1:80", w.relayPorts)
		w.endPod(other)

		published.Annotations = map[string]string{composenet.AnnotationIPv6Only: "http"}
		w.put(published)
		w.expectEqual("only IPv6", "[::]:80/TCP>192.0.2.1:80", w.relayPorts)

		published.Annotations = nil
		published.Spec.LoadBalancerSourceRanges = []string{"192.168.0.0/16"}
		w.put(published, project("default", composenet.ProjectSpec{Origin: &composenet.Origin{Node: "n1", Relayed: true}}))
		w.expectEqual("source ranges, behind the host's firewall", "0.0.0.0:80/TCP>192.0.2.1:80", w.relayPorts)
	})
}

func TestRestrictedPortHasNoIPv6WithoutItsRules(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		names := composeService()
		names.Annotations[composenet.AnnotationIPv6Ports] = "[::]:80/TCP"
		origin := &composenet.Origin{Node: "n1", RestrictedPorts: []composenet.Port{{Number: 80, Protocol: "TCP"}}}
		w.put(names, publishedService(), project("default", composenet.ProjectSpec{Origin: origin}))
		w.expectEqual("without the rules", loopbackPorts, w.relayPorts)

		w.protected.Store(true)
		w.dp.UpdateRelay()
		w.expectEqual("with the rules", loopbackPorts+" [::]:80/TCP>192.0.2.1:80", w.relayPorts)
	})
}

func TestConfinedServiceIsSealedInDNS(t *testing.T) {
	t.Parallel()
	for _, suffix := range []string{composenet.SealedSuffix, composenet.ClosedSuffix} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t)
			w.put(project("default", composenet.ProjectSpec{Isolated: true}))
			w.startPod(memberPod("default", "web", "back"), webPod)
			sealed := func() any { return w.names.Clients()[netip.MustParseAddr(webPod)].Sealed }
			w.expectEqual("without a policy", false, sealed)

			w.put(&object.ResolvedNetworkPolicy{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web" + suffix},
				Spec:       networking.ResolvedNetworkPolicySpec{Egress: &[]object.ResolvedRule{}},
			})
			w.expectEqual("with the policy "+suffix, true, sealed)
		})
	}
}

func TestRestrictedPortOpensOnlyOnItsNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		port := w.endpointsOf(loadbalancer.Frontend{Protocol: loadbalancer.TCP, Port: 80})
		for node, want := range map[string]string{"n1": "[]", "n2": "nothing"} {
			origin := &composenet.Origin{Node: node, RestrictedPorts: []composenet.Port{{Number: 80, Protocol: "TCP"}}}
			w.put(publishedService(), project("default", composenet.ProjectSpec{Origin: origin}))
			w.expectEqual("restricted on "+node, want, port)
		}
	})
}

func TestRelayAcceptsOnlyTheClientsOnTheNetwork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		names := composeService()
		names.Labels = map[string]string{release.LabelProject: "default"}
		w.put(names, closureAt(release.StageHolding))
		w.startPod(memberPod("blog", "app", "blog_default"), blogPod)
		w.startPod(memberPod("proxy", "caddy", "front"), "10.64.0.3")

		accepted := func() any { return w.table.Config().Closures.Accepted[loadbalancer.Frontend{Addr: vip.Addr}] }
		w.expectEqual("accepted", "[10.64.0.3]", accepted)
		w.expectEqual("listener", RelayAddr, func() any { return w.relay.Config().Held })

		w.relay.Fail(errors.New("no memory"))
		w.put(names)
		w.expectEqual("accepted without a relay", "[]", accepted)
		w.expectEqual("condition", "ports on 127.0.0.1 and on IPv6 addresses are closed: no memory", func() any { return w.dp.NodeConditions()[0].Message })

		w.remove(closureAt(""))
		pause(context.Background(), 2*endpointsTimeout)
		w.expectEqual("listener after the trial", false, func() any { return w.relay.Config().Held.IsValid() })
	})
}

func TestOutsideOf(t *testing.T) {
	t.Parallel()
	if got, want := fmt.Sprint(outsideOf(netip.MustParsePrefix("160.0.0.0/3"))), "[0.0.0.0/1 192.0.0.0/2 128.0.0.0/3]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
