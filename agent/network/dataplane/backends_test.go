package dataplane

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

const webBackend = "default/web:80"

// expectBackend checks the change that Backends reports for webBackend.
func (w *fixture) expectBackend(desc, want string) {
	w.Helper()
	synctest.Wait()
	signaled := len(w.dp.BackendsChanged()) > 0
	if signaled {
		<-w.dp.BackendsChanged()
	}
	got := "unchanged"
	if b := w.dp.Backends(nil, nil)[webBackend]; b != nil {
		got = fmt.Sprint(b.Endpoints, " down ", b.Down)
	}
	if got != want || got != "unchanged" && !signaled {
		w.Fatalf("%s: got %s (signaled: %t), want %s", desc, got, signaled, want)
	}
}

func TestBackendFollowsEndpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		synctest.Wait()
		if b := w.dp.Backends([]string{webBackend}, nil)[webBackend]; b == nil || len(b.Endpoints) > 0 {
			t.Fatalf("backend of a missing Service = %v, want an empty backend", b)
		}
		first := testEndpoint{addr: "10.64.0.1", node: "n1"}
		second := testEndpoint{addr: "10.64.1.1", node: "n2", unready: true}
		w.put(web(), slice(first, second))
		w.expectBackend("one endpoint is ready", "[10.64.0.1:8080] down []")
		w.put(slice(first))
		w.expectBackend("the unready endpoint is deleted", "unchanged")
		first.terminating = true
		first.serving = true
		w.put(slice(first, second))
		w.expectBackend("only a terminating endpoint is serving", "unchanged")
		second.unready = false
		w.put(slice(first, second))
		w.expectBackend("the replacement is ready", "[10.64.1.1:8080] down []")
		w.remove(web())
		w.expectBackend("the Service is deleted", "[] down []")
		w.put(testNode("n2", "192.0.2.2", "10.64.1.0/24"))
		w.expectEqual("version", w.index-1, func() any { return w.dp.BackendsVersion() })
		w.dp.Backends(nil, []string{webBackend})
		w.put(web())
		w.expectBackend("no longer watched", "unchanged")
	})
}

func TestBackendPorts(t *testing.T) {
	const found = "[10.64.0.1:8080]"
	h2c := "kubernetes.io/h2c"
	for name, tt := range map[string]struct {
		port string
		edit func(*corev1.Service)
		want string
	}{
		"number":       {"80", func(*corev1.Service) {}, found},
		"name":         {"http", func(*corev1.Service) {}, found},
		"target port":  {"8080", func(*corev1.Service) {}, "[]"},
		"UDP":          {"80", func(s *corev1.Service) { s.Spec.Ports[0].Protocol = corev1.ProtocolUDP }, "[]"},
		"appProtocol":  {"80", func(s *corev1.Service) { s.Spec.Ports[0].AppProtocol = &h2c }, found + "h2c"},
		"headless":     {"80", func(s *corev1.Service) { s.Spec.ClusterIP = corev1.ClusterIPNone }, found},
		"ExternalName": {"80", func(s *corev1.Service) { s.Spec.Type = corev1.ServiceTypeExternalName }, "[]"},
		"all ports": {"9000", func(s *corev1.Service) {
			s.Annotations = map[string]string{networking.AnnotationAllPorts: "true"}
		}, "[10.64.0.1:9000]"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newFixture(t)
				s := web()
				endpoints := slice(testEndpoint{addr: "10.64.0.1", node: "n1"})
				s.Spec.Ports[0].Name = "http"
				*endpoints.Ports[0].Name = "http"
				tt.edit(s)
				w.put(s, endpoints)
				w.expectEqual("backend", tt.want, func() any {
					key := "default/web:" + tt.port
					b := w.dp.Backends([]string{key}, nil)[key]
					return fmt.Sprintf("%v%s", b.Endpoints, b.Protocol)
				})
			})
		})
	}
}

func TestBackendOmitsHostAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		synctest.Wait()
		w.dp.Backends([]string{webBackend}, nil)
		var endpoints []testEndpoint
		for _, addr := range []string{"127.0.0.1", "169.254.0.9", "0.0.0.0", "192.0.2.1", "10.96.0.9", "10.64.0.9", "198.51.100.7"} {
			endpoints = append(endpoints, testEndpoint{addr: addr})
		}
		s := web()
		manual := slice(endpoints...)
		s.Spec.Selector = nil
		manual.OwnerReferences = nil
		w.put(s, manual)
		w.expectBackend("selectorless Service", "[198.51.100.7:8080] down []")
	})
}

func TestBackendMarksUnreachableEndpointsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		synctest.Wait()
		w.dp.Backends([]string{webBackend}, nil)
		local := testEndpoint{addr: "10.64.0.1", node: "n1"}
		remote := testEndpoint{addr: "10.64.1.1", node: "n2"}
		n2 := testNode("n2", "192.0.2.2", "10.64.1.0/24")
		const both, removed, down = "[10.64.0.1:8080 10.64.1.1:8080] down []", "[10.64.0.1:8080] down []", "[10.64.0.1:8080] down [10.64.1.1:8080]"
		w.put(n2, web(), slice(local, remote))
		w.expectBackend("start", both)

		w.suspect("n2")
		w.expectBackend("new suspicion", removed)
		time.Sleep(suspectDownAfter - time.Second)
		w.suspect()
		w.expectBackend("refuted suspicion", both)
		w.suspect("n2")
		w.expectBackend("second suspicion", removed)
		time.Sleep(suspectDownAfter - time.Second)
		w.expectBackend("suspicions do not add up", "unchanged")
		time.Sleep(time.Second)
		w.expectBackend("lasting suspicion", down)
		w.suspect()
		w.expectBackend("the node returns", both)

		n2.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: object.ReasonNodeLost}}
		w.put(n2, slice(local))
		w.expectBackend("node is lost and its endpoint is deleted in one batch", down)
	})
}

func TestAckWaitsForRouter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		applied := make(chan struct{})
		sent := make(chan uint64, 1)
		syncRouter := func(context.Context) error {
			<-applied
			return nil
		}
		a := newAcks(syncRouter, func(_ context.Context, index uint64) error {
			sent <- index
			return nil
		}, nil)
		go a.run(t.Context(), func() <-chan struct{} { return nil })
		a.reached(7)
		synctest.Wait()
		if len(sent) > 0 {
			t.Fatal("acknowledged before the router applied the change")
		}
		a.passed(9) // the router may not have applied this index
		close(applied)
		if got := <-sent; got != 7 {
			t.Errorf("acknowledged index %d, want 7", got)
		}
	})
}
