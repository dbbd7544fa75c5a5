package dataplane

import (
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// openDelay is how long the fixture's other nodes take to open a project.
const openDelay = 300 * time.Millisecond

const outsider = "192.0.2.99"

func closureAt(stage release.ClosureStage, members ...string) *release.Closure {
	return &release.Closure{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: release.ProjectHistory}, Stage: stage, Members: members}
}

func projectPod(name string, ports ...corev1.ContainerPort) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{release.LabelProject: "default"}},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Ports: ports}}},
	}
}

func (w *fixture) startPod(pod *corev1.Pod, addr string) {
	w.Helper()
	w.put(pod)
	if err := w.dp.Admit(w.Context(), pod, netip.MustParseAddr(addr)); err != nil {
		w.Fatal(err)
	}
}

func (w *fixture) expectBlocked(from, to string, want bool) {
	w.Helper()
	if got := w.table.Blocks(netip.MustParseAddr(from), netip.MustParseAddr(to)); got != want {
		w.Errorf("packets from %s to %s are blocked: %t, want %t", from, to, got, want)
	}
}

func TestPodIsClosedBeforeItStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		neighbor := projectPod("neighbor")
		neighbor.Labels = nil
		w.startPod(neighbor, "10.64.0.3")

		w.put(closureAt(release.StageClosed, "10.64.0.3", "10.64.1.1")) // the first address is outdated
		w.startPod(projectPod("web"), "10.64.0.1")
		w.expectBlocked("10.64.0.1", outsider, true)
		w.startPod(projectPod("db"), "10.64.0.2")
		w.expectBlocked("10.64.0.1", "10.64.0.2", false)
		w.expectBlocked("10.64.0.1", "10.64.1.1", false)
		w.expectBlocked("10.64.0.1", "10.64.0.3", true)
		w.expectBlocked("10.64.0.3", outsider, false)
		forwards := func() any { return w.names.Forwards(netip.MustParseAddr("10.64.0.1")) }
		w.expectEqual("queries are forwarded while closed", false, forwards)

		w.put(closureAt(release.StageHolding))
		w.expectEqual("queries are forwarded while holding", true, forwards)
		w.expectBlocked("10.64.0.1", outsider, false)
	})
}

func TestDeletedPodStaysClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		removed, terminating, late := projectPod("removed"), projectPod("terminating"), projectPod("late")
		w.put(closureAt(release.StageClosed), late)
		w.startPod(removed, "10.64.0.1")
		w.startPod(terminating, "10.64.0.2")
		w.startPod(projectPod("kept"), "10.64.0.3")

		terminating.DeletionTimestamp = new(metav1.Now())
		w.put(terminating)
		w.remove(removed)
		w.remove(late)
		w.remove(closureAt(""))
		time.Sleep(time.Minute)
		if err := w.dp.Admit(t.Context(), late, netip.MustParseAddr("10.64.0.4")); err != nil {
			t.Fatal(err)
		}
		for _, addr := range []string{"10.64.0.1", "10.64.0.2", "10.64.0.4"} {
			w.expectBlocked(addr, outsider, true)
			w.expectBlocked(addr, "10.64.0.3", true)
		}
		w.expectBlocked("10.64.0.3", outsider, false)

		sandbox := container.Sandbox{Pod: string(removed.UID), Namespace: "default", Address: netip.MustParseAddr("10.64.0.1")}
		restarted := newFixtureWithTable(t, state.New(), 0, w.table, sandbox)
		synctest.Wait()
		restarted.expectBlocked("10.64.0.1", outsider, true)

		if err := restarted.dp.Dismiss(t.Context(), sandbox.Pod); err != nil {
			t.Fatal(err)
		}
		restarted.expectBlocked("10.64.0.1", outsider, false)
	})
}

func TestFailedWriteIsNotConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		pod := projectPod("web")
		w.put(web(), slice(testEndpoint{addr: "10.64.0.1", node: "n1"}))
		w.startPod(pod, "10.64.0.1")
		time.Sleep(5 * time.Second)

		broken := errors.New("out of memory")
		w.table.Fail(broken)
		w.put(closureAt(release.StageClosed), slice(testEndpoint{addr: "10.64.0.1", node: "n1", terminating: true}))
		time.Sleep(5 * time.Second)
		acknowledged := func() any {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.acked == w.index
		}
		w.expectEqual("acknowledged after the failure", false, acknowledged)
		if err := w.dp.AwaitIndex(t.Context(), w.index); !errors.Is(err, broken) {
			t.Errorf("AwaitIndex() = %v, want the table's error", err)
		}
		if err := w.dp.Admit(t.Context(), pod, netip.MustParseAddr("10.64.0.1")); !errors.Is(err, broken) {
			t.Errorf("Admit() = %v, want the table's error", err)
		}

		w.table.Fail(nil)
		time.Sleep(repairRetryInterval)
		w.expectEqual("acknowledged after the repair", true, acknowledged)
		w.expectBlocked("10.64.0.1", outsider, true)
	})
}

func TestClientsWaitUntilThePodIsReachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const backend = "default/web:80"
		w := newFixture(t)
		endpoints := slice(testEndpoint{addr: "10.64.1.1", node: "n2"})
		w.put(testNode("n2", "192.0.2.2", "10.64.1.0/24"), web(), endpoints)
		expectWaiting := func(when string, want bool) {
			t.Helper()
			w.expectEqual("requests wait "+when, want, func() any { return w.dp.Backends([]string{backend}, nil)[backend].Held })
			w.expectEqual("connections wait "+when, want, func() any {
				return w.table.Pauses(loadbalancer.Frontend{Protocol: loadbalancer.TCP, Port: 30080}, netip.MustParseAddr(outsider))
			})
		}

		w.put(closureAt(release.StageHolding))
		expectWaiting("for a Service outside the project", false)
		w.put(closureAt(release.StageHolding, "10.64.1.1"))
		expectWaiting("for a Service of a member", true)
		w.remove(closureAt(""))
		expectWaiting("while n2 is closed", true)
		time.Sleep(openDelay)
		expectWaiting("once n2 is open", false)

		w.put(closureAt(release.StageClosed), slice())
		time.Sleep(time.Minute)
		expectWaiting("in a trial that follows at once", true)
		w.remove(closureAt(""))
		time.Sleep(time.Second)
		expectWaiting("without endpoints", true)
		w.put(endpoints)
		expectWaiting("with endpoints", false)
	})
}

func TestHostPortsWaitWithoutTheirPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		private := corev1.ContainerPort{ContainerPort: 80, HostPort: 8081, HostIP: "127.0.0.1"}
		old := projectPod("old", corev1.ContainerPort{ContainerPort: 80, HostPort: 8080}, private)
		w.startPod(old, "10.64.0.1")
		w.put(closureAt(release.StageHolding))
		synctest.Wait()
		if err := w.dp.Dismiss(t.Context(), string(old.UID)); err != nil {
			t.Fatal(err)
		}

		public := loadbalancer.Frontend{Protocol: loadbalancer.TCP, Port: 8080}
		w.expectEqual("connections wait", true, func() any { return w.table.Pauses(public, netip.MustParseAddr(outsider)) })
		loopback := loadbalancer.Frontend{Addr: localhost, Protocol: loadbalancer.TCP, Port: 8081}
		w.expectEqual("the relay's connections wait", true, func() any { return w.table.Pauses(loopback, w.dp.cfg.Address) })
		w.expectEqual("the relay's ports", "127.0.0.1:8080/TCP>192.0.2.1:8080 127.0.0.1:8081/TCP>127.0.0.1:8081 127.0.1.1:8080/TCP>192.0.2.1:8080", w.relayPorts)

		w.startPod(projectPod("new", private), "10.64.0.2")
		w.remove(closureAt(""))
		w.expectEqual("target of the loopback connection", "[10.64.0.2:80]", w.endpointsOf(loopback))
		time.Sleep(endpointsTimeout)
		w.expectEqual("port that the new Pod lacks", "nothing", w.endpointsOf(public))
	})
}

func TestOnlyTheSecondRunGetsOutgoingTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		removed, terminating, second := projectPod("removed"), projectPod("terminating"), projectPod("second")
		w.put(closureAt(release.StageClosed))
		w.startPod(removed, "10.64.0.1")
		w.startPod(terminating, "10.64.0.2")

		terminating.DeletionTimestamp = new(metav1.Now())
		w.remove(removed)
		w.put(terminating, closureAt(release.StageOutgoing, "10.64.0.2"))
		w.startPod(second, "10.64.0.3")
		check := func(w *fixture) {
			t.Helper()
			synctest.Wait()
			for addr, outgoing := range map[string]bool{"10.64.0.1": false, "10.64.0.2": false, "10.64.0.3": true} {
				w.expectBlocked(outsider, addr, true)
				w.expectBlocked(addr, outsider, !outgoing)
				w.expectEqual("queries of "+addr+" are forwarded", outgoing, func() any { return w.names.Forwards(netip.MustParseAddr(addr)) })
			}
		}
		check(w)

		// The restarted agent's saved state has none of the objects.
		var sandboxes []container.Sandbox
		for addr, pod := range map[string]*corev1.Pod{"10.64.0.1": removed, "10.64.0.2": terminating, "10.64.0.3": second} {
			sandboxes = append(sandboxes, container.Sandbox{Pod: string(pod.UID), Namespace: "default", Address: netip.MustParseAddr(addr)})
		}
		w = newFixtureWithTable(t, state.New(), 0, w.table, sandboxes...)
		check(w)
		w.put(closureAt(release.StageOutgoing))
		check(w)

		w.endPod(removed)
		w.startPod(projectPod("same-address"), "10.64.0.1")
		w.expectBlocked("10.64.0.1", outsider, false)
		w.expectBlocked(outsider, "10.64.0.1", true)
	})
}

func (w *fixture) endPod(pod *corev1.Pod) {
	w.Helper()
	if err := w.dp.Dismiss(w.Context(), string(pod.UID)); err != nil {
		w.Fatal(err)
	}
}
