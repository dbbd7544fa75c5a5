package dataplane

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
)

// externalFrontends formats the frontends for external clients, with their endpoints.
func (w *fixture) externalFrontends() any {
	var out []string
	for f, s := range w.table.Config().Frontends {
		if s.External || f.Addr.IsValid() && !netip.MustParsePrefix("10.96.0.0/16").Contains(f.Addr) {
			out = append(out, fmt.Sprintf("%s %d %v%v %v", f.Addr, f.Port, s.Endpoints, s.Sources, s.Silent))
		}
	}
	return strings.Join(slices.Sorted(slices.Values(out)), ", ")
}

func loadBalancerService(addrs ...string) *corev1.Service {
	s := web()
	s.Spec.Type = corev1.ServiceTypeLoadBalancer
	s.Spec.Ports[0].NodePort = 0
	for _, a := range addrs {
		s.Status.LoadBalancer.Ingress = append(s.Status.LoadBalancer.Ingress, corev1.LoadBalancerIngress{IP: a})
	}
	object.Default(s)
	return s
}

func TestExternalFrontends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.put(loadBalancerService(), slice(testEndpoint{addr: "10.64.0.5", node: "n1"}, testEndpoint{addr: "10.64.1.5", node: "n2"}))
		all := "[10.64.0.5:8080 10.64.1.5:8080]"
		w.expectEqual("on this node's addresses", "invalid IP 80 "+all+"[] false", w.externalFrontends)

		w.put(loadBalancerService("192.0.2.1", "192.0.2.2"))
		w.expectEqual("shortcut for other nodes' addresses", "192.0.2.2 80 "+all+"[] false, invalid IP 80 "+all+"[] false", w.externalFrontends)

		s := loadBalancerService("192.0.2.1")
		s.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
		s.Spec.LoadBalancerSourceRanges = []string{" 203.0.113.7/24"}
		w.put(s)
		w.expectEqual("Local policy with source ranges", "invalid IP 80 [10.64.0.5:8080][203.0.113.0/24] true", w.externalFrontends)

		class := "example.com/other"
		s = loadBalancerService()
		s.Spec.LoadBalancerClass = &class
		w.put(s)
		w.expectEqual("foreign load balancer class", "", w.externalFrontends)
	})
}

func TestHostProcessKeepsPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		node := testNode("n1", "192.0.2.1", "10.64.0.0/24")
		taken := networking.Listener{Port: 80, Protocol: corev1.ProtocolTCP, Program: "nginx"}.Address()
		node.Status.Addresses = []corev1.NodeAddress{taken}
		w.put(node, loadBalancerService(), slice(testEndpoint{addr: "10.64.0.5", node: "n1"}))
		w.expectEqual("process had the port first", "", w.externalFrontends)
		w.put(testNode("n1", "192.0.2.1", "10.64.0.0/24"))
		open := "invalid IP 80 [10.64.0.5:8080][] false"
		w.expectEqual("process exited", open, w.externalFrontends)
		w.put(loadBalancerService("192.0.2.1"))
		w.put(node)
		w.expectEqual("Service had the port first", open, w.externalFrontends)
		node = testNode("n1", "192.0.2.1", "10.64.0.0/24")
		node.Labels = map[string]string{corev1.LabelNodeExcludeBalancers: ""}
		w.put(node)
		w.expectEqual("node is excluded from load balancers", "", w.externalFrontends)
	})
}

func TestHostPortConflictsWithService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.put(loadBalancerService())
		synctest.Wait()
		pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{ContainerPort: 80, HostPort: 80}}}}}}
		pod.UID = "p"
		if err := w.dp.CheckHostPorts(pod); err == nil || !strings.Contains(err.Error(), "Service default/web") {
			t.Errorf("CheckHostPorts = %v, want a conflict with the Service", err)
		}
		w.remove(web())
		synctest.Wait()
		if err := w.dp.CheckHostPorts(pod); err != nil {
			t.Errorf("CheckHostPorts after deleting the Service = %v, want nil", err)
		}
		if err := w.dp.Admit(t.Context(), pod, netip.MustParseAddr("10.64.0.9")); err != nil {
			t.Fatal(err)
		}
		w.put(loadBalancerService()) // as if created by a leader that had not seen the Pod
		synctest.Wait()
		if err := w.dp.Dismiss(t.Context(), "p"); err != nil {
			t.Fatal(err)
		}
		f := loadbalancer.Frontend{Protocol: loadbalancer.TCP, Port: 80}
		if _, ok := w.table.Config().Frontends[f]; !ok {
			t.Errorf("Service frontend was removed with the Pod: %v", slices.Collect(maps.Keys(w.table.Config().Frontends)))
		}
	})
}

func TestReturnPathPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		other, third := testNode("n2", "192.0.2.2", "10.64.1.0/24"), testNode("n3", "192.0.2.3", "10.64.2.0/24")
		other.Status.Addresses = []corev1.NodeAddress{{Type: networking.AddressReturn, Address: "10.64.1.0"}}
		w.put(other, third)
		w.expectEqual("peers", "[{10.64.1.0 [[2 0 192 0 2 2]] [10.64.1.0/24]} {10.64.2.0 [[2 0 192 0 2 3]] []}]", func() any { return w.table.Config().Peers })
		want := []corev1.NodeAddress{{Type: networking.AddressReturn, Address: "10.64.0.0"}}
		if got := w.dp.NodeAddresses(); !slices.Equal(got, want) {
			t.Errorf("got node addresses %v, want %v", got, want)
		}
	})
}

func TestListenerIsAttributedToPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		pod, err := object.Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "proxy", Namespace: "shop", UID: "u-1"}, Spec: corev1.PodSpec{NodeName: "n1", HostNetwork: true}}, 0)
		if err != nil {
			t.Fatal(err)
		}
		w.commit(pod)
		w.dp.cfg.Listeners = func(skip network.SocketFilter) ([]network.Listening, error) {
			tunnel := netip.AddrPortFrom(netip.IPv4Unspecified(), object.TunnelPort)
			if !skip(uint8(loadbalancer.UDP), tunnel) || skip(uint8(loadbalancer.TCP), tunnel) {
				t.Error("the tunnel's port must be skipped for UDP only")
			}
			return []network.Listening{
				{Protocol: uint8(loadbalancer.TCP), Port: 22, Program: "sshd", Cgroup: "/system.slice/ssh.service"},
				{Protocol: uint8(loadbalancer.TCP), Port: 80, Program: "demo", Cgroup: "/skein/u-1/main.1"},
			}, nil
		}
		var got []string
		for _, a := range w.dp.NodeAddresses() {
			if a.Type == networking.AddressListener {
				got = append(got, a.Address)
			}
		}
		if want := []string{"22/TCP sshd", "80/TCP pod shop/proxy"}; !slices.Equal(got, want) {
			t.Errorf("got listeners %q, want %q", got, want)
		}
	})
}

func TestSourceRangesApplyToTheNodePort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		s := loadBalancerService()
		s.Spec.Ports[0].NodePort = 30080
		s.Spec.LoadBalancerSourceRanges = []string{"203.0.113.0/24"}
		w.put(s)
		w.expectEqual("the node port is restricted", "[203.0.113.0/24]", func() any {
			return fmt.Sprint(w.table.Config().Frontends[loadbalancer.Frontend{Protocol: loadbalancer.TCP, Port: 30080}].Sources)
		})
	})
}
