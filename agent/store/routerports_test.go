package store

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
)

const (
	portsIngress = "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}"
	portsPool    = "{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: public}, spec: {addresses: [192.0.2.1, 192.0.2.50-51]}}"
)

func serviceOnPort(metadata, spec string, port int) string {
	return fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {%s}, spec: {%s type: LoadBalancer, selector: {a: b}, ports: [{port: %d}]}}",
		metadata, spec, port)
}

func deploymentOnPort(name, image, spec string, port int) string {
	return fmt.Sprintf("{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s}, spec: {selector: {matchLabels: {a: %[1]s}}, template: "+
		"{metadata: {labels: {a: %[1]s}}, spec: {%s containers: [{name: c, image: %s, ports: [{containerPort: 8080, hostPort: %d}]}]}}}}",
		name, spec, image, port)
}

func routerAt(addr string) string {
	return "{apiVersion: skein.dev/v1, kind: Router, metadata: {name: default}, spec: {address: " + addr + "}}"
}

// portsFixture returns a store with two nodes, and a function that applies a manifest and checks
// the result. listeners are added to the second node.
func portsFixture(t *testing.T, listeners ...corev1.NodeAddress) (*Store, func(text, want string)) {
	s := newStore()
	for i, name := range []string{"n1", "n2"} {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{
			Name: name, UID: "u", Annotations: map[string]string{object.AnnotationAdvertise: fmt.Sprintf("192.0.2.%d:7373", i+1)},
		}}
		if name == "n2" {
			n.Status.Addresses = listeners
		}
		put(t, s, n, 0)
	}
	return s, func(text, want string) {
		t.Helper()
		got := "applied"
		done, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{})
		if err != nil {
			got = "refused: " + err.Error()
		} else {
			for _, r := range done.Results {
				got += strings.Join(r.Warnings, "\n")
			}
		}
		if !strings.Contains(got, want) || want == "applied" && strings.Contains(got, "router") {
			t.Errorf("%s\ngot %q, want %q", text, got, want)
		}
	}
}

func startRouter(t *testing.T, s *Store) {
	put(t, s, &ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: "_", UID: "u"}}, 0)
}

func TestIngressWarnsAboutPorts(t *testing.T) {
	t.Parallel()
	_, apply := portsFixture(t, networking.Listener{Port: 443, Protocol: corev1.ProtocolTCP, Program: "nginx"}.Address())
	apply(portsIngress, "the router cannot use port 443/TCP on node n2 because nginx uses it; stop that program")
	apply(portsIngress+"\n---\n"+serviceOnPort("name: web", "", 80), "port 80/TCP on every node because service default/web uses it")
}

func TestRouterKeepsPorts(t *testing.T) {
	t.Parallel()
	s, apply := portsFixture(t)
	apply(deploymentOnPort("old", "a:1", "", 80), "applied")
	apply(serviceOnPort("name: old", "", 443), "applied")
	startRouter(t, s)
	apply(deploymentOnPort("old", "a:2", "", 80), "applied")
	apply(serviceOnPort("name: old, labels: {x: z}", "", 443), "applied")
	apply(serviceOnPort("name: second", "", 443), "service default/old uses port 443/TCP")

	const waits = "waiting for an address: the router uses port 80/TCP on every node; use a different port, put the application behind"
	apply(serviceOnPort("name: new", "", 80), waits)
	apply(serviceOnPort("name: new, labels: {x: z}", "", 80), waits)
	apply(serviceOnPort(`name: compose, annotations: {compose.skein.dev/ports: "true"}`, "", 80),
		"refused: port 80/TCP is not available on the nodes: the router uses it")
	apply(deploymentOnPort("new", "a:1", "", 80), "refused: deployment/new cannot use host port 80/TCP: the router uses it")
	apply(deploymentOnPort("new", "a:1", "", 8080), "applied")
	apply(deploymentOnPort("new", "a:1", "", 80), "refused")
	apply(deploymentOnPort("elsewhere", "a:1", "nodeName: n3,", 80), "applied")

	apply(portsPool+"\n---\n"+serviceOnPort("name: pooled", "", 80), "applied")
	apply(routerAt("192.0.2.50"), "applied")
	apply(deploymentOnPort("new", "a:1", "", 80), "applied")
}

func TestRestoreKeepsPortOwners(t *testing.T) {
	t.Parallel()
	s, apply := portsFixture(t)
	apply(serviceOnPort("name: early", "", 443), "applied")
	apply(portsIngress, "443")
	startRouter(t, s)
	apply(serviceOnPort("name: late", "", 80), "waiting")
	var saved []*manifest.Saved
	for _, row := range append(s.state().List(object.KindIngress, "", ""), s.state().List(object.KindService, "", "")...) {
		item, err := manifest.FromSnapshot(row)
		if err != nil {
			t.Fatal(err)
		}
		saved = append(saved, item)
	}
	for _, tt := range []struct{ started, otherIngress bool }{{}, {started: true}, {true, true}} {
		fresh, applyFresh := portsFixture(t)
		if tt.otherIngress {
			applyFresh(strings.Replace(portsIngress, "web", "other", 1), "status 503")
		}
		if tt.started {
			startRouter(t, fresh)
		}
		if _, err := fresh.Restores().Restore(t.Context(), admin.From(FromRestore), saved, []manifest.Manifest{saved[0].Manifest}, false); err != nil {
			t.Fatal(err)
		}
		for _, row := range fresh.state().List(object.KindService, "", "") {
			svc, err := object.Decode[corev1.Service](row)
			if want := row.Key.Name == "late" || tt.otherIngress; err != nil || networking.AwaitsRouter(svc) != want {
				t.Errorf("%+v: service %s waits for the router: %t, %v", tt, row.Key.Name, !want, err)
			}
		}
	}
}

func TestRouterAddressIsReserved(t *testing.T) {
	t.Parallel()
	_, apply := portsFixture(t)
	apply(routerAt("192.0.2.50"), "refused: address 192.0.2.50 is not in any AddressPool")
	apply(portsPool+"\n---\n"+routerAt("192.0.2.50"), "applied")
	apply(serviceOnPort("name: web", "loadBalancerIP: 192.0.2.50,", 80), "refused: address 192.0.2.50 is already used by the router")
	apply(serviceOnPort("name: web", "loadBalancerIP: 192.0.2.51,", 80), "applied")
	apply(routerAt("192.0.2.51"), "refused: address 192.0.2.51 is already used by service default/web")
	apply(routerAt("192.0.2.1"), "refused: address 192.0.2.1 is the address of node n1")
}
