package dataplane

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

func TestUDPFlowsAreRetargeted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		udp := corev1.ProtocolUDP
		nodePort := loadbalancer.Frontend{Protocol: loadbalancer.UDP, Port: 30514}
		targets := func(f loadbalancer.Frontend) func() any {
			return func() any {
				time.Sleep(2 * flushDelay)
				to, ok := w.table.Targets()[f]
				return fmt.Sprint(ok, to)
			}
		}
		s := web()
		udpSlice := func(list ...testEndpoint) object.Object {
			out := slice(list...)
			out.Ports[0].Protocol = &udp
			return out
		}
		w.put(s, udpSlice(testEndpoint{addr: "10.64.0.1", node: "n1"}))
		w.expectEqual("before the UDP port exists", "false []", targets(nodePort))
		s = web()
		s.Spec.Ports[0].Protocol = udp
		s.Spec.Ports[0].NodePort = 30514
		w.put(s)
		w.expectEqual("after adding the UDP port", "true [10.64.0.1]", targets(nodePort))
		w.put(udpSlice(testEndpoint{addr: "10.64.0.1", node: "n1"}, testEndpoint{addr: "10.64.1.1", node: "n2"}, testEndpoint{addr: "10.64.1.2", node: "n2", unready: true}))
		w.expectEqual("second endpoint is ready", "true [10.64.0.1 10.64.1.1]", targets(nodePort))
		w.suspect("n2")
		w.expectEqual("one node is suspect", "true [10.64.0.1 10.64.1.1]", targets(nodePort))
		w.suspect()
		w.put(udpSlice(testEndpoint{addr: "10.64.1.1", node: "n2", unready: true}))
		w.expectEqual("no ready endpoints", "true []", targets(nodePort))
		w.remove(s)
		w.expectEqual("after deleting the Service", "true []", targets(nodePort))

		p := podWithHostPorts("a", corev1.ContainerPort{HostPort: 5514, Protocol: udp})
		host := loadbalancer.Frontend{Protocol: loadbalancer.UDP, Port: 5514}
		if err := w.dp.Admit(t.Context(), p, netip.MustParseAddr("10.64.0.5")); err != nil {
			t.Fatal(err)
		}
		w.expectEqual("host port", "true [10.64.0.5]", targets(host))
		if err := w.dp.Dismiss(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * flushDelay)
		if got := fmt.Sprint(w.flushed()); got != "[{10.64.0.1 udp} {10.64.0.5 } {10.64.1.2 udp}]" {
			t.Errorf("after dismissing the Pod: flushed %s, want the Pod's address and the two withdrawn UDP endpoints", got)
		}
	})
}

func TestConsecutivePodExitsShareFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		for i, step := range []struct {
			name    string
			pod     *corev1.Pod
			wait    time.Duration
			flushed int
		}{
			{"the first Pod", podWithHostPorts("a"), 2 * flushDelay, 1},
			{"a second Pod soon after", podWithHostPorts("b"), 2 * flushDelay, 1},
			{"a Pod with a host port", podWithHostPorts("c", corev1.ContainerPort{HostPort: 8080}), 2 * flushDelay, 3},
			{"the last Pod", podWithHostPorts("d"), lazyFlushInterval, 4},
		} {
			if err := w.dp.Admit(t.Context(), step.pod, netip.MustParseAddr(fmt.Sprint("10.64.0.", i+1))); err != nil {
				t.Fatal(err)
			}
			if err := w.dp.Dismiss(t.Context(), string(step.pod.UID)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(step.wait)
			if got := w.table.Flushes(); len(got) != step.flushed {
				t.Errorf("after %s: got flushed addresses %v, want %d", step.name, got, step.flushed)
			}
		}
	})
}

func lostNode(name, addr, block string) *corev1.Node {
	n := testNode(name, addr, block)
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: object.ReasonNodeLost}}
	return n
}

// A node that falls behind receives several commits as one batch, in which an EndpointSlice may
// precede the Node.
func TestEndpointIsFlushedIfItsNodeIsLostInTheSameBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.put(testNode("n2", "192.0.2.2", "10.64.1.0/24"), web(), slice(testEndpoint{addr: "10.64.1.1", node: "n2"}))
		w.expectEqual("endpoints", at("10.64.1.1"), w.endpointsOf(vip))

		w.put(slice(), lostNode("n2", "192.0.2.2", "10.64.1.0/24"))
		time.Sleep(2 * flushDelay)
		w.expectEqual("flushed connections", "[{10.64.1.1 }]", w.flushed)
	})
}

func TestConnectionsAreAbortedOnceALostNodesPodIsDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		if err := w.dp.Admit(t.Context(), podWithHostPorts("a"), netip.MustParseAddr("10.64.0.5")); err != nil {
			t.Fatal(err)
		}
		from := func(local string) loadbalancer.Connection {
			return loadbalancer.Connection{Local: netip.MustParseAddrPort(local), Remote: netip.MustParseAddrPort("10.96.0.7:80")}
		}
		w.table.SetConnections(map[netip.Addr][]loadbalancer.Connection{
			netip.MustParseAddr("10.64.1.1"): {from("10.64.0.5:4001"), from("203.0.113.9:4001")}, // a Pod and a visitor
			netip.MustParseAddr("10.64.2.1"): {from("10.64.0.5:4002")},
		})
		aborted := func() any {
			time.Sleep(2 * flushDelay)
			w.mu.Lock()
			defer w.mu.Unlock()
			return fmt.Sprint(w.aborted)
		}

		onN2 := testEndpoint{addr: "10.64.1.1", node: "n2"}
		w.put(web(), slice(onN2, testEndpoint{addr: "10.64.2.1", node: "n3", terminating: true}))
		synctest.Wait()
		w.put(slice(onN2))
		w.expectEqual("after a Pod has terminated", "[]", aborted)

		w.put(lostNode("n2", "192.0.2.2", "10.64.1.0/24"))
		w.expectEqual("while the lost node may return with its Pod", "[]", aborted)

		w.put(slice())
		w.expectEqual("after the Pod's deletion", "[a: [{10.64.0.5:4001 10.96.0.7:80}]]", aborted)
	})
}

// The endpoint of a Pod on the host's network has the node's address, and a user's EndpointSlice can
// pair any address with the name of any node.
func TestConnectionsOutsideALostNodesBlocksAreNotAborted(t *testing.T) {
	for name, addr := range map[string]string{"host": "192.0.2.2", "Pod on another node": "10.64.2.1", "external": "203.0.113.9"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newFixture(t)
				if err := w.dp.Admit(t.Context(), podWithHostPorts("a"), netip.MustParseAddr("10.64.0.5")); err != nil {
					t.Fatal(err)
				}
				peer := netip.MustParseAddr(addr)
				w.table.SetConnections(map[netip.Addr][]loadbalancer.Connection{
					peer: {{Local: netip.MustParseAddrPort("10.64.0.5:4001"), Remote: netip.AddrPortFrom(peer, 5432)}},
				})

				w.put(lostNode("n2", "192.0.2.2", "10.64.1.0/24"), web(), slice(testEndpoint{addr: addr, node: "n2"}))
				synctest.Wait()
				w.put(slice())
				time.Sleep(2 * flushDelay)

				w.mu.Lock()
				defer w.mu.Unlock()
				if len(w.aborted) > 0 {
					t.Errorf("aborted %v, want no connections", w.aborted)
				}
			})
		})
	}
}
