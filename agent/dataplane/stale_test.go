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

func TestDatagramsGoWhereAPortLeadsNow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		udp := corev1.ProtocolUDP
		at := loadbalancer.Frontend{Protocol: loadbalancer.UDP, Port: 30514}
		led := func(f loadbalancer.Frontend) func() any {
			return func() any {
				time.Sleep(2 * flushAfter)
				to, known := w.table.Led()[f]
				return fmt.Sprint(known, to)
			}
		}
		s, ends := web(), func(list ...end) object.Object {
			out := slice(list...)
			out.Ports[0].Protocol = &udp
			return out
		}
		w.put(s, ends(end{addr: "10.64.0.1", node: "n1"}))
		w.eventually("before there is such a port", "false []", led(at))
		s = web()
		s.Spec.Ports[0].Protocol, s.Spec.Ports[0].NodePort = udp, 30514
		w.put(s)
		w.eventually("once there is", "true [10.64.0.1]", led(at))
		w.put(ends(end{addr: "10.64.0.1", node: "n1"}, end{addr: "10.64.1.1", node: "n2"}, end{addr: "10.64.1.2", node: "n2", unready: true}))
		w.eventually("with another", "true [10.64.0.1 10.64.1.1]", led(at))
		w.suspect("n2")
		w.eventually("though one is doubted", "true [10.64.0.1 10.64.1.1]", led(at))
		w.suspect()
		w.put(ends(end{addr: "10.64.1.1", node: "n2", unready: true}))
		w.eventually("with nobody", "true []", led(at))
		w.remove(s)
		w.eventually("without the Service", "true []", led(at))

		p := onPorts("a", corev1.ContainerPort{HostPort: 5514, Protocol: udp})
		host := loadbalancer.Frontend{Protocol: loadbalancer.UDP, Port: 5514}
		if err := w.traffic.Admit(t.Context(), p, netip.MustParseAddr("10.64.0.5")); err != nil {
			t.Fatal(err)
		}
		w.eventually("at a Pod's port", "true [10.64.0.5]", led(host))
		if err := w.traffic.Dismiss(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * flushAfter)
		if got := fmt.Sprint(w.buried()); got != "[{10.64.0.1 udp} {10.64.0.5 } {10.64.1.2 udp}]" {
			t.Errorf("once the Pod is gone connections are forgotten to %s", got)
		}
	})
}

func TestPodsThatEndOneAfterTheOtherShareAFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		for i, step := range []struct {
			name    string
			pod     *corev1.Pod
			wait    time.Duration
			flushed int
		}{
			{"the first", onPorts("a"), 2 * flushAfter, 1},
			{"one soon after", onPorts("b"), 2 * flushAfter, 1},
			{"one with a port of the machine", onPorts("c", corev1.ContainerPort{HostPort: 8080}), 2 * flushAfter, 3},
			{"the last", onPorts("d"), lazyFlushEvery, 4},
		} {
			if err := w.traffic.Admit(t.Context(), step.pod, netip.MustParseAddr(fmt.Sprint("10.64.0.", i+1))); err != nil {
				t.Fatal(err)
			}
			if err := w.traffic.Dismiss(t.Context(), string(step.pod.UID)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(step.wait)
			if got := w.table.Buried(); len(got) != step.flushed {
				t.Errorf("after %s connections are forgotten to %v, want %d addresses", step.name, got, step.flushed)
			}
		}
	})
}
