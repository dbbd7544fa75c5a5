package store

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

const balancedWeb = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, selector: {a: b}, ports: [{port: 80}]}}"

func TestPortOfStoppedProgramIsFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore()
		node := &corev1.Node{}
		node.Name = "n1"
		node.UID = "u"
		node.Status.Addresses = []corev1.NodeAddress{networking.Listener{Port: 80, Protocol: corev1.ProtocolTCP, Program: "nginx"}.Address()}
		putObject(t, s, node)

		time.AfterFunc(5*time.Second, func() { // the node's next report
			node.Status.Addresses = nil
			putObject(t, s, node)
		})
		if _, err := s.Apply(t.Context(), admin, manifests(t, balancedWeb), ApplyOptions{}); err != nil {
			t.Error(err)
		}
	})
}

func TestLoadBalancerPortConflicts(t *testing.T) { synctest.Test(t, testLoadBalancerPortConflicts) }

func testLoadBalancerPortConflicts(t *testing.T) {
	s := newStore()
	node := &corev1.Node{}
	node.Name = "n1"
	node.UID = "u"
	node.Annotations = map[string]string{object.AnnotationAdvertise: "192.0.2.1:7373"}
	node.Status.Addresses = []corev1.NodeAddress{networking.Listener{Port: 22, Protocol: corev1.ProtocolTCP, Program: "sshd"}.Address()}
	put(t, s, node, 0)
	pod := &corev1.Pod{}
	pod.Name = "proxy"
	pod.Namespace = "default"
	pod.UID = "p"
	pod.Spec.Containers = []corev1.Container{{Name: "c", Ports: []corev1.ContainerPort{{ContainerPort: 8443, HostPort: 443, Protocol: corev1.ProtocolTCP}}}}
	put(t, s, pod, 0)
	apply := func(text string) error {
		_, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{})
		return err
	}
	if err := apply(balancedWeb); err != nil {
		t.Fatal(err)
	}
	for port, want := range map[string]string{
		"80":   "", // waits for the port
		"22":   "port 22/TCP is not available on the nodes: sshd is already listening on that port on node n1",
		"7373": "port 7373/TCP is not available on the nodes: the agent uses it",
		"443":  "port 443/TCP is not available on the nodes: pod default/proxy uses it as a hostPort",
		"53":   "",
	} {
		err := apply(strings.NewReplacer("name: web", "name: other"+port, "port: 80", "port: "+port).Replace(balancedWeb))
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("port %s: got %v, want %q", port, err, want)
		}
	}
	node.Status.Addresses = append(node.Status.Addresses, networking.Listener{Port: 80, Protocol: corev1.ProtocolTCP, Program: "nginx"}.Address())
	row, _ := s.state().Get(object.KeyOf(node))
	put(t, s, node, row.Version)
	if err := apply(strings.Replace(balancedWeb, "name: web", "name: web, labels: {x: y}", 1)); err != nil {
		t.Errorf("a listener that started later blocks updating the Service: %v", err)
	}
	svc, _ := object.Lookup("svc")
	for _, name := range []string{"web", "other80"} {
		if _, err := s.deleteNamed(t.Context(), svc, "default", name, -1); err != nil {
			t.Fatal(err)
		}
	}
	if err := apply(strings.Replace(balancedWeb, "port: 80", "port: 80, nodePort: 30080", 1)); err == nil || !strings.Contains(err.Error(), "nginx") {
		t.Errorf("got %v, want a conflict with the existing listener", err)
	}
}

// Many published applications include a Service on port 80, so a second such Service must wait for
// the port instead of being rejected.
func TestLoadBalancerWaitsForPort(t *testing.T) {
	s := newStore()
	named := func(name, port string) string {
		return strings.NewReplacer("name: web", "name: "+name, "port: 80", "port: "+port).Replace(balancedWeb)
	}
	check := func(desc, text, want string) {
		t.Helper()
		done, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{})
		if err != nil {
			t.Fatalf("%s: %v", desc, err)
		}
		svc := done.Objects[len(done.Objects)-1].(*corev1.Service)
		warnings := strings.Join(done.Results[len(done.Objects)-1].Warnings, "; ")
		if networking.AwaitsPorts(svc) != (want != "") || want != "" && !strings.Contains(warnings, want) {
			t.Errorf("%s: waiting = %t, warnings = %q; want %q", desc, networking.AwaitsPorts(svc), warnings, want)
		}
	}
	check("first", named("web", "80"), "")
	check("second", named("second", "80"), "service default/web uses port 80/TCP on every node")
	check("first, updated", strings.Replace(named("web", "80"), "name: web", "name: web, labels: {x: y}", 1), "")
	check("second, on another port", named("second", "81"), "")
	check("two at once", named("third", "82")+"\n---\n"+named("fourth", "82"), "service default/third uses port 82/TCP on every node")

	row, _ := s.state().Get(state.Key{Kind: object.KindService, Namespace: "default", Name: "second"})
	svc, err := object.Decode[corev1.Service](row)
	if err != nil {
		t.Fatal(err)
	}
	svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}
	put(t, s, svc, row.Version)
	_, err = s.Apply(t.Context(), admin, manifests(t, named("second", "80")), ApplyOptions{})
	if err == nil || !strings.Contains(err.Error(), "port 80/TCP is not available on the nodes: service default/web uses it") || !strings.Contains(errorHint(err), "create an AddressPool so that each Service gets its own address") {
		t.Errorf("reachable Service: got %v (%s), want a port conflict", err, errorHint(err))
	}
}

// Compose users expect a port conflict to fail as it does in Docker. They cannot set the fields of
// a Service, so the messages must not suggest any.
func TestComposePortConflict(t *testing.T) {
	s := newStore()
	compose := strings.NewReplacer("name: web", "name: shop, annotations: {compose.skein.dev/ports: 'true'}", "{port: 80}", "{port: 80, targetPort: 8080}").Replace(balancedWeb)
	done, err := s.Apply(t.Context(), admin, manifests(t, strings.ReplaceAll(compose, "port: 80,", "port: 81,")), ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if warnings := strings.Join(done.Results[0].Warnings, "; "); !strings.Contains(warnings, `"127.0.0.1:81:8080" in the Compose file`) || strings.Contains(warnings, "spec.") {
		t.Errorf("exposed port: warnings = %q, want advice for the Compose file and no Service field", warnings)
	}
	if _, err := s.Apply(t.Context(), admin, manifests(t, balancedWeb), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	_, err = s.Apply(t.Context(), admin, manifests(t, compose), ApplyOptions{})
	if err == nil || !strings.Contains(err.Error(), "port 80/TCP is not available on the nodes: service default/web uses it") || !strings.Contains(errorHint(err), `"PORT:8080" instead of "80:8080"`) || strings.Contains(errorHint(err), "NodePort") {
		t.Errorf("port in use: Apply() = %v (hint: %s), want a conflict with advice for the Compose file", err, errorHint(err))
	}
}

func errorHint(err error) string {
	var storeErr *Error
	if !errors.As(err, &storeErr) {
		return ""
	}
	return storeErr.Hint
}

func TestAllocateLoadBalancerNodePorts(t *testing.T) {
	s := newStore()
	for text, want := range map[string]bool{balancedWeb: true, strings.NewReplacer("name: web", "name: bare", "port: 80", "port: 81", "type: LoadBalancer", "type: LoadBalancer, allocateLoadBalancerNodePorts: false").Replace(balancedWeb): false} {
		done, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if got := done.Objects[0].(*corev1.Service).Spec.Ports[0].NodePort; got > 0 != want {
			t.Errorf("%s: node port = %d, want one unless allocateLoadBalancerNodePorts is false", text, got)
		}
	}
}

// A Compose file moves a published port from one of its services to another.
func TestPruneReleasesPort(t *testing.T) {
	s := newStore()
	published := func(name string) string {
		return strings.NewReplacer("name: web", "name: "+name+", labels: {set: shop}, annotations: {"+networking.AnnotationComposePorts+": \"true\"}").Replace(balancedWeb)
	}
	apply := func(name string, opt ApplyOptions) error {
		_, err := s.Apply(t.Context(), admin, manifests(t, published(name)), opt)
		return err
	}
	if err := apply("web", ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := apply("proxy", ApplyOptions{}); err == nil || !strings.Contains(err.Error(), "service default/web uses it") {
		t.Fatalf("got %v, want a conflict with web", err)
	}
	prune := func(labels map[string]string) bool { return labels["set"] == "shop" }
	for _, dry := range []bool{true, false} {
		if err := apply("proxy", ApplyOptions{Prune: prune, DryRun: dry}); err != nil {
			t.Errorf("dry run %t: %v", dry, err)
		}
	}
	if err := apply("web", ApplyOptions{}); err == nil || !strings.Contains(err.Error(), "service default/proxy uses it") {
		t.Errorf("got %v, want a conflict with proxy", err)
	}
}

func TestExposedPortWarning(t *testing.T) {
	const pool = "{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: lan}, spec: {addresses: [192.0.2.50-59]}}\n---\n"
	for before, want := range map[string]string{"": "80/TCP on every node to all clients", pool: "80/TCP on its AddressPool address to all clients"} {
		s := newStore()
		if before != "" {
			if _, err := s.Apply(t.Context(), admin, manifests(t, before), ApplyOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		done, err := s.Apply(t.Context(), admin, manifests(t, balancedWeb), ApplyOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if warnings := strings.Join(done.Results[0].Warnings, "; "); !strings.Contains(warnings, want) {
			t.Errorf("warnings = %q, want %q", warnings, want)
		}
	}
}

func TestServiceThatAwaitsAddressDoesNotBlockOwnerOfPort(t *testing.T) {
	const pool = "{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: public}, spec: {addresses: [192.0.2.50]}}"
	s := newStore()
	apply := func(text string) {
		t.Helper()
		if _, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{}); err != nil {
			t.Fatal(err)
		}
	}

	apply(balancedWeb)
	row, _ := s.state().Get(state.Key{Kind: object.KindService, Namespace: "default", Name: "web"})
	svc, err := object.Decode[corev1.Service](row)
	if err != nil {
		t.Fatal(err)
	}
	svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}
	put(t, s, svc, row.Version)

	apply(pool)
	apply(strings.Replace(balancedWeb, "name: web", "name: waiting", 1))
	apply(strings.Replace(balancedWeb, "name: web", "name: web, labels: {x: z}", 1))
}
