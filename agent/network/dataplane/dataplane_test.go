package dataplane

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/network/dataplane/dataplanetest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
)

// A fixture holds a store and one node's data plane.
type fixture struct {
	*testing.T
	protected atomic.Bool // the firewall has the rules for restricted ports
	store     *state.Store
	index     uint64
	table     *dataplanetest.Table
	overlay   *dataplanetest.Fabric
	names     *dataplanetest.Names
	relay     dataplanetest.Relay
	dp        *DataPlane

	mu          sync.Mutex
	suspects    []string
	reports     map[string]Readiness
	changed     chan struct{}
	acked       uint64
	brokenLinks chan loadbalancer.Pod // broken links and addresses for Config.Links to report
	repaired    []string              // UIDs passed to RepairPod
	aborted     []string              // arguments of AbortConnections
}

func (w *fixture) Store() *state.Store      { return w.store }
func (w *fixture) Synced() bool             { return true }
func (w *fixture) SyncedC() <-chan struct{} { c := make(chan struct{}); close(c); return c }

func newFixture(t *testing.T, sandboxes ...container.Sandbox) *fixture {
	return newFixtureWithStore(t, state.New(), 0, sandboxes...)
}

func newFixtureWithStore(t *testing.T, store *state.Store, index uint64, sandboxes ...container.Sandbox) *fixture {
	return newFixtureWithTable(t, store, index, &dataplanetest.Table{}, sandboxes...)
}

func newFixtureWithTable(t *testing.T, store *state.Store, index uint64, table *dataplanetest.Table, sandboxes ...container.Sandbox) *fixture {
	w := &fixture{T: t, store: store, index: index, table: table, overlay: &dataplanetest.Fabric{}, names: &dataplanetest.Names{}, changed: make(chan struct{}), brokenLinks: make(chan loadbalancer.Pod)}
	w.dp = New(Config{
		Node: "n1", Address: netip.MustParseAddr("192.0.2.1"), Port: 30021, Replica: w, Table: w.table, Overlay: w.overlay, Names: w.names,
		HostAddresses: func() ([]net.Addr, error) {
			return []net.Addr{&net.IPNet{IP: net.IPv4(192, 0, 2, 1), Mask: net.CIDRMask(24, 32)}}, nil
		},
		IsProtected: func(composenet.Port) bool { return w.protected.Load() },
		Relay:       &w.relay, Format: func() uint32 { return projectnetwork.Format },
		Sandboxes: func(context.Context) ([]container.Sandbox, error) { return sandboxes, nil },
		Suspects: func() []string {
			w.mu.Lock()
			defer w.mu.Unlock()
			return slices.Clone(w.suspects)
		},
		SuspectsChanged: func() <-chan struct{} {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.changed
		},
		ReadinessReports: func() (map[string]Readiness, <-chan struct{}) {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.reports, w.changed
		},
		Ack: func(_ context.Context, index uint64) error {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.acked = index
			return nil
		},
		AwaitOpen: func(ctx context.Context, _, _ string) error {
			pause(ctx, openDelay)
			return ctx.Err()
		},
		LeaderChanged: func() <-chan struct{} { return nil },
		Links: func(ctx context.Context, onBroken func(string, netip.Addr)) error {
			for {
				select {
				case <-ctx.Done():
					return nil
				case link := <-w.brokenLinks:
					onBroken(link.Link, link.Addr)
				}
			}
		},
		RepairPod: func(uid string) { w.repaired = append(w.repaired, uid) },
		AbortConnections: func(uid string, connections []network.Connection) error {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.aborted = append(w.aborted, fmt.Sprintf("%s: %v", uid, connections))
			return nil
		},
		Listener: func(protocol uint8, at netip.AddrPort, _ ...netip.Addr) (string, error) {
			if at.String() == "0.0.0.0:22" && protocol == uint8(loadbalancer.TCP) || at.Port() == 30022 {
				return `"sshd" (process 7)`, nil
			}
			return "", nil
		},
		Logger: slog.New(slog.DiscardHandler),
	})
	w.put(testNode("n1", "192.0.2.1", "10.64.0.0/24"))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- w.dp.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return w
}

func (w *fixture) commit(ops ...*logv1.Op) {
	w.Helper()
	w.index++
	if err := w.store.Apply(w.index, &logv1.Txn{Ops: ops}); err != nil {
		w.Fatal(err)
	}
}

func (w *fixture) put(objects ...object.Object) {
	w.Helper()
	var ops []*logv1.Op
	for _, obj := range objects {
		version := uint64(0)
		if row, ok := w.store.Get(object.KeyOf(obj)); ok {
			version = row.Version
			obj.SetUID(types.UID(row.UID))
		} else {
			obj.SetUID(types.UID(obj.GetNamespace() + "/" + obj.GetName()))
		}
		op, err := object.Put(obj, version)
		if err != nil {
			w.Fatal(err)
		}
		ops = append(ops, op)
	}
	w.commit(ops...)
}

func (w *fixture) remove(obj object.Object) {
	w.Helper()
	row, _ := w.store.Get(object.KeyOf(obj))
	w.commit(object.Delete(row.Key, row.Version))
}

func (w *fixture) suspect(names ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.suspects = names
	close(w.changed)
	w.changed = make(chan struct{})
}

// A fakeReadiness is a node's readiness report.
type fakeReadiness struct{ ready, unready []types.UID }

func (r *fakeReadiness) Ready(uid types.UID, committed bool) bool {
	return slices.Contains(r.ready, uid) || committed && !slices.Contains(r.unready, uid)
}

// reportReadiness makes a node report which of its Pods are ready and which are not.
func (w *fixture) reportReadiness(node string, ready, unready []types.UID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	reports := map[string]Readiness{node: &fakeReadiness{ready, unready}}
	for other, report := range w.reports {
		if other != node {
			reports[other] = report
		}
	}
	w.reports = reports
	close(w.changed)
	w.changed = make(chan struct{})
}

// expectEqual waits until all goroutines are blocked, then compares got with want.
func (w *fixture) expectEqual(desc string, want any, got func() any) {
	w.Helper()
	synctest.Wait()
	if actual := fmt.Sprint(got()); actual != fmt.Sprint(want) {
		w.Fatalf("%s: got %s, want %s", desc, actual, want)
	}
}

func (w *fixture) flushed() any {
	entries := w.table.Flushes()
	slices.SortFunc(entries, func(a, b dataplanetest.Flush) int {
		return cmp.Or(a.Addr.Compare(b.Addr), strings.Compare(a.Only, b.Only))
	})
	return entries
}

func (w *fixture) endpointsOf(f loadbalancer.Frontend) func() any {
	return func() any {
		s, ok := w.table.Config().Frontends[f]
		if !ok {
			return "nothing"
		}
		return s.Endpoints
	}
}

func testNode(name, addr, block string) *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{object.AnnotationAdvertise: addr + ":7373"}},
		Spec:       corev1.NodeSpec{PodCIDR: block, PodCIDRs: []string{block}},
	}
}

func web() *corev1.Service {
	s := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default"},
		Spec: corev1.ServiceSpec{
			Type: corev1.ServiceTypeNodePort, ClusterIP: "10.96.0.7", Selector: map[string]string{"app": "web"},
			Ports: []corev1.ServicePort{{Port: 80, NodePort: 30080}},
		},
	}
	object.Default(s)
	return s
}

type testEndpoint struct {
	addr, node  string
	unready     bool
	terminating bool
	serving     bool // applies while terminating
}

func slice(endpoints ...testEndpoint) *discoveryv1.EndpointSlice {
	name := ""
	port := int32(8080)
	tcp := corev1.ProtocolTCP
	s := &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{
			Name: "web-1", Namespace: "default", Labels: map[string]string{object.LabelServiceName: "web"}, OwnerReferences: []metav1.OwnerReference{object.ControllerRef(web())},
		},
		AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Name: &name, Port: &port, Protocol: &tcp}},
	}
	for _, e := range endpoints {
		ready := !e.unready && !e.terminating
		s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{e.addr}, NodeName: &e.node, TargetRef: &corev1.ObjectReference{UID: types.UID(e.addr)}, Conditions: discoveryv1.EndpointConditions{Ready: &ready, Serving: &e.serving, Terminating: &e.terminating},
		})
	}
	return s
}

func at(list ...string) []netip.AddrPort {
	out := []netip.AddrPort{}
	for _, text := range list {
		out = append(out, netip.MustParseAddrPort(text+":8080"))
	}
	return out
}

var (
	vip  = loadbalancer.Frontend{Addr: netip.MustParseAddr("10.96.0.7"), Protocol: loadbalancer.TCP, Port: 80}
	port = loadbalancer.Frontend{Protocol: loadbalancer.TCP, Port: 30080}
)

func TestServiceRoutesToReadyEndpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.put(web(), slice(testEndpoint{addr: "10.64.0.1", node: "n1"}, testEndpoint{addr: "10.64.1.1", node: "n2"}, testEndpoint{addr: "10.64.1.2", node: "n2", unready: true}))
		w.expectEqual("ClusterIP endpoints", at("10.64.0.1", "10.64.1.1"), w.endpointsOf(vip))
		w.expectEqual("node port endpoints", at("10.64.0.1", "10.64.1.1"), w.endpointsOf(port))
		w.expectEqual("DNS entry", "[10.96.0.7]", func() any { return w.names.Entries()[object.KeyOf(web()).String()].Addrs })
		w.put(slice(testEndpoint{addr: "10.64.1.2", node: "n2"}))
		w.expectEqual("after an update", at("10.64.1.2"), w.endpointsOf(vip))
		time.Sleep(2 * flushDelay)
		w.expectEqual("flushed UDP flows", "[{10.64.0.1 udp} {10.64.1.1 udp}]", w.flushed)
		w.put(slice(testEndpoint{addr: "10.64.1.2", node: "n2", terminating: true}))
		w.expectEqual("terminating endpoint", at(), w.endpointsOf(vip))
		w.put(slice())
		time.Sleep(2 * flushDelay)
		w.expectEqual("flushed connections", "[{10.64.0.1 udp} {10.64.1.1 udp} {10.64.1.2 }]", w.flushed)
		local := web()
		policy := corev1.ServiceInternalTrafficPolicyLocal
		local.Spec.InternalTrafficPolicy = &policy
		local.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
		w.put(local, slice(testEndpoint{addr: "10.64.0.1", node: "n1"}, testEndpoint{addr: "10.64.1.1", node: "n2"}))
		w.expectEqual("Local traffic policy", at("10.64.0.1"), w.endpointsOf(vip))
		if s := w.table.Config().Frontends[port]; !s.PreserveSource || !s.Silent {
			t.Errorf("node port with the Local policy = %+v, want PreserveSource and Silent", s)
		}
		w.remove(local)
		w.expectEqual("ClusterIP after deletion", "nothing", w.endpointsOf(vip))
		w.expectEqual("node port after deletion", "nothing", w.endpointsOf(port))
		w.expectEqual("DNS entry", "0", func() any { return len(w.names.Entries()) })
	})
}

func TestSuspectNodeEndpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.put(web(), slice(testEndpoint{addr: "10.64.0.1", node: "n1"}, testEndpoint{addr: "10.64.1.1", node: "n2"}, testEndpoint{addr: "10.64.2.1", node: "n3"}))
		w.expectEqual("all", at("10.64.0.1", "10.64.1.1", "10.64.2.1"), w.endpointsOf(vip))
		w.suspect("n2")
		w.expectEqual("n2 is suspect", at("10.64.0.1", "10.64.2.1"), w.endpointsOf(vip))
		w.suspect("n2", "n3") // gossip is advisory, so at least half of the endpoints stay
		w.expectEqual("n2 and n3 are suspect", at("10.64.0.1", "10.64.1.1"), w.endpointsOf(vip))
		w.suspect()
		w.expectEqual("no suspects", at("10.64.0.1", "10.64.1.1", "10.64.2.1"), w.endpointsOf(vip))
		lost := testNode("n3", "192.0.2.3", "10.64.2.0/24")
		lost.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: object.ReasonNodeLost}}
		w.put(lost)
		w.expectEqual("n3 is lost", at("10.64.0.1", "10.64.1.1"), w.endpointsOf(vip))
	})
}

func TestReadinessReportOverridesStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		headless := web()
		headless.Name = "all"
		headless.Spec.ClusterIP = corev1.ClusterIPNone
		headless.Spec.Type = corev1.ServiceTypeClusterIP
		headless.Spec.Ports[0].NodePort = 0
		all := slice(testEndpoint{addr: "10.64.0.1", node: "n1"}, testEndpoint{addr: "10.64.1.1", node: "n2"})
		all.Name = "all-1"
		all.Labels[object.LabelServiceName] = "all"
		w.put(web(), slice(testEndpoint{addr: "10.64.0.1", node: "n1"}, testEndpoint{addr: "10.64.1.1", node: "n2"}, testEndpoint{addr: "10.64.1.2", node: "n2", unready: true}), headless, all)
		dnsAddrs := func() any { return w.names.Entries()[object.KeyOf(headless).String()].Addrs }
		w.reportReadiness("n2", nil, []types.UID{"10.64.1.1"})
		w.expectEqual("Pod reported unready", at("10.64.0.1"), w.endpointsOf(vip))
		w.expectEqual("DNS addresses", "[10.64.0.1]", dnsAddrs)
		w.reportReadiness("n2", []types.UID{"10.64.1.2"}, []types.UID{"10.64.1.1"})
		w.expectEqual("Pod reported ready", at("10.64.0.1", "10.64.1.2"), w.endpointsOf(vip))
		w.reportReadiness("n1", nil, []types.UID{"10.64.1.2"}) // the Pod is on another node
		w.expectEqual("report from the wrong node", at("10.64.0.1", "10.64.1.2"), w.endpointsOf(vip))
		w.reportReadiness("n2", nil, nil)
		w.expectEqual("empty report", at("10.64.0.1", "10.64.1.1"), w.endpointsOf(vip))
		w.expectEqual("DNS addresses", "[10.64.0.1 10.64.1.1]", dnsAddrs)
		w.reportReadiness("n2", []types.UID{"10.64.1.1"}, nil)
		w.put(slice(testEndpoint{addr: "10.64.0.1", node: "n1"}, testEndpoint{addr: "10.64.1.1", node: "n2", terminating: true}))
		w.expectEqual("terminating Pod reported ready", at("10.64.0.1"), w.endpointsOf(vip))
	})
}

func TestEndpointRemovalIsAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.put(web(), slice(testEndpoint{addr: "10.64.0.1", node: "n1"}, testEndpoint{addr: "10.64.1.1", node: "n2"}))
		w.put(slice(testEndpoint{addr: "10.64.0.1", node: "n1"}, testEndpoint{addr: "10.64.1.1", node: "n2", terminating: true}))
		index := w.index
		w.expectEqual("acknowledged index", index, func() any {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.acked
		})
		if got := w.endpointsOf(vip)(); fmt.Sprint(got) != fmt.Sprint(at("10.64.0.1")) {
			t.Errorf("acknowledged while still routing to %v", got)
		}
		w.remove(web())
		w.remove(slice())
		w.expectEqual("acknowledged index after deleting a Service with a live endpoint", w.index, func() any {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.acked
		})
	})
}

func TestPeersFollowNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.put(testNode("n2", "192.0.2.2", "10.64.1.0/24"))
		w.expectEqual("peers", "n2 192.0.2.2 [10.64.1.0/24]", func() any {
			cfg := w.overlay.Config()
			if len(cfg.Peers) != 1 || len(cfg.Self.Blocks) != 1 {
				return cfg
			}
			return fmt.Sprint(cfg.Peers[0].Name, " ", cfg.Peers[0].Addr, " ", cfg.Peers[0].Blocks)
		})
		w.expectEqual("node addresses", "[192.0.2.1 192.0.2.2]", func() any { return w.table.Config().Nodes })
		encrypted := testNode("n2", "192.0.2.2", "10.64.1.0/24")
		key := [32]byte{1, 2, 3}
		encrypted.Annotations[object.AnnotationTunnelKey] = base64.StdEncoding.EncodeToString(key[:])
		w.put(encrypted)
		w.expectEqual("peer key", key, func() any { return w.overlay.Config().Peers[0].Key })
		w.remove(testNode("n2", "", ""))
		w.expectEqual("node addresses", "[192.0.2.1]", func() any { return w.table.Config().Nodes })
	})
}

func pod(name string, labels map[string]string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name), Labels: labels},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{
			{Name: "http", ContainerPort: 8080, HostPort: 8000, Protocol: corev1.ProtocolTCP},
		}}}},
	}
}

func TestAdmitAppliesPolicies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, container.Sandbox{Pod: "old", Address: netip.MustParseAddr("10.64.0.9")})
		w.expectEqual("Pods from the previous agent", "[10.64.0.9]", func() any { return podAddrs(w.table.Config().LocalPods) })
		w.put(&object.ResolvedNetworkPolicy{
			ObjectMeta: metav1.ObjectMeta{Name: "fence", Namespace: "default"},
			Spec: networking.ResolvedNetworkPolicySpec{
				PodSelector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}},
				Ingress:     &[]object.ResolvedRule{{Peers: []string{"10.64.1.1"}, Ports: []object.ResolvedPort{{Protocol: "TCP", Name: "http"}}}},
			},
		})
		web, free := pod("web", map[string]string{"app": "web"}), pod("free", nil)
		addr := netip.MustParseAddr("10.64.0.1")
		w.expectEqual("number of policies", 1, func() any {
			w.dp.mu.Lock()
			defer w.dp.mu.Unlock()
			return len(w.dp.model.policies)
		})
		for p, a := range map[*corev1.Pod]string{web: "10.64.0.1", free: "10.64.0.2"} {
			if err := w.dp.Admit(t.Context(), p, netip.MustParseAddr(a)); err != nil {
				t.Fatal(err)
			}
		}
		cfg := w.table.Config()
		if got := fmt.Sprint(podAddrs(cfg.LocalPods)); got != "[10.64.0.1 10.64.0.2 10.64.0.9]" {
			t.Errorf("local Pods = %s, want both admitted Pods and the adopted one", got)
		}
		want := []loadbalancer.Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.1.1")}, Ports: []loadbalancer.PortRange{{Protocol: loadbalancer.TCP, First: 8080, Last: 8080}}}}
		if diff := gocmp.Diff(fmt.Sprint(want), fmt.Sprint(cfg.Policy.Ingress[addr].Rules)); diff != "" || len(cfg.Policy.Ingress) != 1 || len(cfg.Policy.Egress) != 0 {
			t.Errorf("ingress rules (-want +got):\n%s\npolicy: %v", diff, cfg.Policy)
		}
		if _, ok := cfg.Frontends[loadbalancer.Frontend{Protocol: loadbalancer.TCP, Port: 8000}]; !ok {
			t.Error("host port has no frontend")
		}
		for _, p := range []*corev1.Pod{web, free} {
			if err := w.dp.Dismiss(t.Context(), string(p.UID)); err != nil {
				t.Fatal(err)
			}
		}
		cfg = w.table.Config()
		if len(cfg.Policy.Ingress)+len(cfg.Frontends) != 0 || len(cfg.LocalPods) != 1 {
			t.Errorf("config still refers to dismissed Pods: %v", cfg)
		}
	})
}

func TestPoliciesSurviveAgentRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := pod("web", map[string]string{"app": "web"})
		old.Spec.NodeName = "n1"
		store := state.New()
		w := &fixture{T: t, store: store}
		none := []object.ResolvedRule{}
		w.put(old, &object.ResolvedNetworkPolicy{
			ObjectMeta: metav1.ObjectMeta{Name: "fence", Namespace: "default"},
			Spec:       networking.ResolvedNetworkPolicySpec{PodSelector: metav1.LabelSelector{}, Ingress: &none},
		})
		addr := netip.MustParseAddr("10.64.0.9")
		restarted := newFixtureWithStore(t, store, w.index, container.Sandbox{Pod: "default/web", Address: addr, Namespace: "default"})
		synctest.Wait()
		cfg := restarted.table.Config()
		if _, isolated := cfg.Policy.Ingress[addr]; !isolated || len(cfg.LocalPods) != 1 {
			t.Errorf("before the first Pod sync: got policy %v and local Pods %v, want one isolated Pod", cfg.Policy, cfg.LocalPods)
		}
		if _, ok := cfg.Frontends[loadbalancer.Frontend{Protocol: loadbalancer.TCP, Port: 8000}]; !ok {
			t.Error("host port has no frontend")
		}
	})
}

func podAddrs(list []loadbalancer.Pod) []netip.Addr {
	out := []netip.Addr{}
	for _, p := range list {
		out = append(out, p.Addr)
	}
	return out
}
