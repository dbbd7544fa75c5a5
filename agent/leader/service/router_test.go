package service_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// putManifest stores the object in a manifest, and returns its key.
func putManifest(w *leadertest.World, text string) state.Key {
	list, err := manifest.Parse("t.yaml", []byte(text), "default")
	if err != nil {
		w.T.Fatal(err)
	}
	obj, err := list[0].Create(list[0].Key().String(), time.Now())
	if err != nil {
		w.T.Fatal(err)
	}
	w.Put(obj)
	return object.KeyOf(obj)
}

// putSite creates an Ingress for the Service "web", which starts the router. It returns a function
// that deletes the Ingress.
func putSite(w *leadertest.World) (remove func()) {
	key := putManifest(w, "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, "+
		"spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}")
	return func() { w.Delete(key) }
}

func TestRouterPolicies(t *testing.T) {
	const system = "namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: skein-system}}"
	const denied = "NetworkPolicy default/fence does not allow the router to connect to port 8080 of service web"
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.Deploy("web", 2, "a:1", func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.Containers[0].Ports = []corev1.ContainerPort{{Name: "http", ContainerPort: 8080, Protocol: "TCP"}}
		})
		putManifest(w, "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: http}]}}")
		remove := putSite(w)
		w.Settle()
		for i, p := range w.Pods() {
			p.Status.PodIP = fmt.Sprintf("10.64.%d.1", i)
			w.Put(p)
		}
		for spec, want := range map[string]string{
			"podSelector: {}":                          denied + "; add this rule to the policy's spec.ingress: {from: [{" + system + "}], ports: [{port: 8080}]}",
			"podSelector: {matchLabels: {app: other}}": "",
			"policyTypes: [Egress]":                    "",
			"ingress: [{}]":                            "",
			"ingress: [{from: [{" + system + "}], ports: [{port: 8080}]}]":                                              "",
			"ingress: [{from: [{" + system + ", podSelector: {matchLabels: {app.kubernetes.io/name: skein-router}}}]}]": "",
			"ingress: [{from: [{" + system + ", podSelector: {matchLabels: {app: other}}}]}]":                           denied,
			"ingress: [{from: [{namespaceSelector: {}}]}]":                                                              "",
			"ingress: [{from: [{podSelector: {}}]}]":                                                                    denied,
			"ingress: [{from: [{ipBlock: {cidr: 0.0.0.0/0}}]}]":                                                         "",
			"ingress: [{from: [{ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}}]}]":                                   denied,
			"ingress: [{from: [{ipBlock: {cidr: 10.64.0.0/24}}]}]":                                                      denied,
			"ingress: [{ports: [{port: http}]}]":                                                                        "",
			"ingress: [{ports: [{port: 8000, endPort: 9000}]}]":                                                         "",
			"ingress: [{ports: [{port: 80}, {port: admin}, {port: 8080, protocol: UDP}]}]":                              denied,
			"ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress-nginx}}}]}]": denied +
				" (it allows ingress-nginx, but the router runs in the namespace skein-system)",
		} {
			key := putManifest(w, "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: fence}, spec: {"+spec+"}}")
			w.Settle()
			if got := routernet.PolicyProblem(w.Store, networking.Ranges{}, "default", "web", "80"); !strings.HasPrefix(got, want) || want == "" && got != "" {
				t.Errorf("%s: got %q, want %q", spec, got, want)
			}
			w.Delete(key)
		}

		putManifest(w, "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: fence}, spec: {ingress: [{}]}}")
		w.Settle()
		remove()
		w.Settle()
		row := leadertest.MustGet(w, state.Key{Kind: object.KindResolvedNetworkPolicy, Namespace: "default", Name: "fence"})
		if spec := leadertest.Decode[object.ResolvedNetworkPolicy](w, row).Spec; spec.Isolated != nil || (*spec.Ingress)[0].Router {
			t.Errorf("without an Ingress: got %+v, want nothing about the router", spec)
		}
	})
}

func TestRouterEgressPolicies(t *testing.T) {
	const denied = "NetworkPolicy default/fence does not allow connections to 192.0.2.7:5432"
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		putManifest(w, "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 80}]}}")
		slice := &discoveryv1.EndpointSlice{
			ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "default", UID: "slice", Labels: map[string]string{object.LabelServiceName: "web"}},
			Endpoints:  []discoveryv1.Endpoint{{Addresses: []string{"192.0.2.7"}}}, Ports: []discoveryv1.EndpointPort{{Port: new(int32(5432))}},
		}
		object.Default(slice)
		w.Put(slice)
		for spec, want := range map[string]string{
			"":                                       denied,
			"podSelector: {matchLabels: {app: one}}": "", // other Pods could connect
			"egress: [{to: [{ipBlock: {cidr: 192.0.2.0/24}}], ports: [{port: 5432}]}]": "",
			"egress: [{to: [{ipBlock: {cidr: 192.0.2.0/24}}], ports: [{port: 443}]}]":  denied,
			"egress: [{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [192.0.2.0/24]}}]}]":   denied,
		} {
			key := putManifest(w, "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: fence}, spec: {policyTypes: [Egress], "+spec+"}}")
			w.Settle()
			if got := routernet.PolicyProblem(w.Store, networking.Ranges{}, "default", "web", "80"); !strings.HasPrefix(got, want) || want == "" && got != "" {
				t.Errorf("%s: got %q, want %q", spec, got, want)
			}
			w.Delete(key)
		}
	})
}

func TestServiceWaitsForRouter(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		setAddress(w, "n1", "192.0.2.1")
		remove := putSite(w) // as in a restore, the Service may be seen before the Site exists
		s := &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "web"},
			Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Selector: map[string]string{"a": "b"}, Ports: []corev1.ServicePort{{Port: 80}}},
		}
		object.Default(s)
		networking.AwaitPorts(s, networking.ReasonRouterHasPort, "", metav1.Now())
		w.Put(s)
		w.Settle()
		if !strings.HasPrefix(ingressStatus(w), "[] the router is using port 80/TCP") {
			t.Errorf("while the router runs: got %s, want no address and the port conflict", ingressStatus(w))
		}
		remove()
		w.Settle()
		if ingressStatus(w) != "[192.0.2.1] " {
			t.Errorf("after the last Ingress was deleted: got %s, want [192.0.2.1]", ingressStatus(w))
		}
	})
}

func TestRouterAddressFollowsReadyRouter(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		setReady := func(only string) {
			for i, name := range []string{"n1", "n2", "n3"} {
				setAddress(w, name, fmt.Sprint("192.0.2.", i+1), func(n *corev1.Node) {
					n.Status.Conditions = slices.DeleteFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == core.NodeRouterReady })
					c := corev1.NodeCondition{Type: core.NodeRouterReady, Status: corev1.ConditionFalse, Reason: core.ReasonRouterFailed}
					if name == only {
						c.Status = corev1.ConditionTrue
						c.Reason = core.ReasonRouterServing
					}
					n.Status.Conditions = append(n.Status.Conditions, c)
				})
			}
		}
		for i, name := range []string{"n1", "n2", "n3"} {
			setAddress(w, name, fmt.Sprint("192.0.2.", i+1))
		}
		putManifest(w, "{apiVersion: skein.dev/v1, kind: Router, metadata: {name: default}, spec: {address: 192.0.2.50}}")
		putManifest(w, "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, selector: {a: b}, ports: [{port: 80}]}}")
		putManifest(w, "{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: public}, spec: {addresses: [192.0.2.50]}}")
		time.Sleep(100 * time.Millisecond)
		use := poolUse(w)
		first := use.Node
		leaseAddress(w, use, 0)
		for i := 0; i < 100 && poolUse(w).Unverified; i++ { // the node reports that it holds the address
			leaseAddress(w, use, use.Generation)
			time.Sleep(100 * time.Millisecond)
		}
		putSite(w)
		time.Sleep(100 * time.Millisecond)
		if got := poolUse(w).Node; first == "" || got != first {
			t.Errorf("the address was on node %q without Sites and on %q before the routers started, want one node for the API", first, got)
		}
		for _, node := range []string{"", "n3", "n2", ""} {
			setReady(node)
			time.Sleep(100 * time.Millisecond)
			if u := poolUse(w); u.Service != networking.UsedByRouter || u.Address != netip.MustParseAddr("192.0.2.50") || u.Node != node {
				t.Errorf("got %+v, want the router's address on node %q", u, node)
			}
			if got := routernet.AddressProblem(w.Store); strings.Contains(got, "must have a ready router") != (node == "") {
				t.Errorf("router ready on %q: got the problem %q, want a problem only if no router is ready", node, got)
			}
		}
		w.Delete(state.Key{Kind: object.KindAddressPool, Name: "public"})
		if got := routernet.AddressProblem(w.Store); !strings.Contains(got, "it is not in any AddressPool") {
			t.Errorf("without a pool: got the problem %q, want it to mention AddressPool", got)
		}
	})
}
