package service

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// withPods returns a controller whose cache holds the given Pods.
func withPods(pods ...*cache.Pod) *Controller {
	store := state.New()
	w := New(controller.NewTerm(controller.Config{Consensus: localLog{store: store}, Now: time.Now, UID: func() string { return "uid" }}, nil), NewAcks())
	for _, c := range w.Controllers() {
		w.Cache.Subscribe(c.Watches)
	}
	for _, p := range pods {
		w.Cache.PutPod(p)
	}
	return w
}

func webPod(addr string, change ...func(*cache.Pod)) *cache.Pod {
	p := &cache.Pod{
		Key: state.Key{Kind: object.KindPod, Namespace: "default", Name: "p-" + strings.ReplaceAll(addr, ".", "-")}, Uid: "uid-" + addr, Node: "n1",
		Phase: corev1.PodRunning, Shape: cache.ShapeOf(&corev1.PodSpec{}),
		PodNetwork: cache.PodNetwork{Addr: netip.MustParseAddr(addr), Labels: map[string]string{"app": "web"}, Serving: true, Ports: []cache.Port{{Name: "http", Protocol: corev1.ProtocolTCP, Number: 8080}}},
	}
	for _, f := range change {
		f(p)
	}
	return p
}

func service(target intstr.IntOrString) *corev1.Service {
	return &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "s"},
		Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 80, TargetPort: target, Protocol: corev1.ProtocolTCP}}},
	}
}

// formatEndpoints returns each endpoint's address and ports, and whether it is unready or
// terminating.
func formatEndpoints(in map[string]*discoveryv1.EndpointSlice) []string {
	var out []string
	for _, s := range in {
		for _, e := range s.Endpoints {
			text := e.Addresses[0]
			for _, p := range s.Ports {
				text += fmt.Sprint(":", *p.Port)
			}
			if !*e.Conditions.Ready {
				text += " unready"
			}
			if *e.Conditions.Terminating {
				text += " terminating"
			}
			out = append(out, text)
		}
	}
	slices.Sort(out)
	return out
}

func TestServiceEndpoints(t *testing.T) {
	other := func(p *cache.Pod) { p.Labels = map[string]string{"app": "other"} }
	tests := map[string]struct {
		target intstr.IntOrString
		pods   []*cache.Pod
		want   []string
	}{
		"ready Pods":      {intstr.FromInt32(8080), []*cache.Pod{webPod("10.64.0.1"), webPod("10.64.0.2", other)}, []string{"10.64.0.1:8080"}},
		"unready Pod":     {intstr.FromInt32(8080), []*cache.Pod{webPod("10.64.0.1", func(p *cache.Pod) { p.Serving = false })}, []string{"10.64.0.1:8080 unready"}},
		"terminating Pod": {intstr.FromInt32(8080), []*cache.Pod{webPod("10.64.0.1", func(p *cache.Pod) { p.Deleting = true })}, []string{"10.64.0.1:8080 unready terminating"}},
		"failed Pod":      {intstr.FromInt32(8080), []*cache.Pod{webPod("10.64.0.1", func(p *cache.Pod) { p.Phase = corev1.PodFailed })}, nil},
		"unscheduled Pod": {intstr.FromInt32(8080), []*cache.Pod{webPod("10.64.0.1", func(p *cache.Pod) { p.Node = "" })}, nil},
		"named port with two numbers": {intstr.FromString("http"), []*cache.Pod{
			webPod("10.64.0.1"), webPod("10.64.0.2", func(p *cache.Pod) { p.Ports = []cache.Port{{Name: "http", Protocol: corev1.ProtocolTCP, Number: 9090}} }),
		}, []string{"10.64.0.1:8080", "10.64.0.2:9090"}},
		"named port missing from the Pod": {intstr.FromString("http"), []*cache.Pod{webPod("10.64.0.1", func(p *cache.Pod) { p.Ports = nil })}, []string{"10.64.0.1"}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			m := withPods(tt.pods...)
			s := service(tt.target)
			key := object.KeyOf(s)
			m.putService(key, s)
			if diff := cmp.Diff(tt.want, formatEndpoints(m.slices(key))); diff != "" {
				t.Errorf("endpoints (-want +got):\n%s", diff)
			}
		})
	}
}

func TestEndpointSlicesAreStable(t *testing.T) {
	var list []*cache.Pod
	for i := range 350 {
		list = append(list, webPod(netip.AddrFrom4([4]byte{10, 64, byte(i >> 8), byte(i)}).String()))
	}
	m := withPods(list...)
	s := service(intstr.FromInt32(8080))
	key := object.KeyOf(s)
	m.putService(key, s)
	before := m.slices(key)
	if len(before) != 4 || len(formatEndpoints(before)) != 350 {
		t.Fatalf("got %d endpoints in %d slices, want 350 in 4", len(formatEndpoints(before)), len(before))
	}
	m.Cache.RemovePod(list[7].Key)
	changed := 0
	for name, cur := range m.slices(key) {
		if !sameSlice(before[name], cur) {
			changed++
		}
	}
	if changed != 1 {
		t.Errorf("removing one Pod changed %d slices, want 1", changed)
	}
}

func TestOnlyAffectedServicesAreQueued(t *testing.T) {
	m := withPods(webPod("10.64.0.1"))
	s := service(intstr.FromInt32(8080))
	key := object.KeyOf(s)
	m.putService(key, s)
	takeStale := func() []state.Key {
		keys, _ := m.takeStale(10)
		return keys
	}
	takeStale()
	m.Cache.PutPod(webPod("10.64.0.1", func(p *cache.Pod) { p.Version = 9 }))
	if got := takeStale(); len(got) != 0 {
		t.Errorf("irrelevant change queued %v", got)
	}
	m.Cache.PutPod(webPod("10.64.0.1", func(p *cache.Pod) { p.Serving = false }))
	if got := takeStale(); len(got) != 1 {
		t.Errorf("Pod became unready: queued %v, want one Service", got)
	}
	m.Cache.PutPod(webPod("10.64.0.1", func(p *cache.Pod) { p.Labels = map[string]string{"app": "other"} }))
	if got := takeStale(); len(got) != 1 {
		t.Errorf("Pod is no longer selected: queued %v, want one Service", got)
	}
	m.Cache.PutPod(webPod("10.64.0.2", func(p *cache.Pod) { p.Labels = map[string]string{"app": "other"} }))
	if got := takeStale(); len(got) != 0 {
		t.Errorf("Pod without a Service queued %v", got)
	}
}

// withTerminatingPod returns a controller with a terminating Pod of a Service and three nodes, one
// of them lost. The returned function stores the EndpointSlices and returns their version.
func withTerminatingPod(t *testing.T) (m *Controller, key state.Key, writeSlices func() (version uint64)) {
	t.Helper()
	p := webPod("10.64.0.1", func(p *cache.Pod) {
		p.Deleting = true
		p.Version = 5
	})
	m = withPods(p)
	s := service(intstr.FromInt32(8080))
	m.putService(object.KeyOf(s), s)
	for _, name := range []string{"n1", "n2", "n3"} {
		n := &cache.Node{Known: true, Ready: corev1.ConditionTrue}
		n.Place.Name = name
		if name == "n3" {
			n.Ready = corev1.ConditionUnknown
			n.Reason = object.ReasonNodeLost
		}
		m.Cache.Nodes[name] = n
	}
	return m, p.Key, func() uint64 {
		var ops []*logv1.Op
		for name, slice := range m.slices(object.KeyOf(s)) {
			slice.UID = "e"
			expect := uint64(0)
			if row, ok := m.Store.Get(state.Key{Kind: object.KindEndpointSlice, Namespace: "default", Name: name}); ok {
				expect = row.Version
			}
			op, err := object.Put(slice, expect)
			if err != nil {
				t.Error(err)
			}
			ops = append(ops, op)
		}
		index := m.Store.Index() + 7
		if err := m.Store.Apply(index, &logv1.Txn{Ops: ops}); err != nil {
			t.Error(err)
		}
		m.setWritten(5)
		return index
	}
}

func TestDrainEndpointWaitsForAcks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, key, writeSlices := withTerminatingPod(t)
		done := make(chan error, 1)
		go func() {
			_, err := l.DrainEndpoint(t.Context(), key, "uid-10.64.0.1")
			done <- err
		}()
		step := func(desc string, do func()) {
			t.Helper()
			time.Sleep(300 * time.Millisecond)
			select {
			case err := <-done:
				t.Fatalf("DrainEndpoint returned before %s, with error %v", desc, err)
			default:
			}
			do()
		}
		var index uint64
		step("the slices were written", func() { index = writeSlices() })
		step("n1 acknowledged", func() { l.acks.Set("n1", index) })
		step("n2 acknowledged anything", func() { l.acks.Set("n2", index-1) })
		step("n2 acknowledged the removal", func() {
			// Later, unrelated writes need no acknowledgement.
			if err := l.Store.Apply(index+50, &logv1.Txn{}); err != nil {
				t.Error(err)
			}
			l.setWritten(60)
			l.acks.Set("n2", index)
		})
		start := time.Now()
		if err := <-done; err != nil || time.Since(start) != drainDelay {
			t.Errorf("DrainEndpoint returned %v after the last acknowledgement with error %v, want drainDelay and nil", time.Since(start), err)
		}
	})
}

// A node that shuts down reports its Pods as not ready, and does not delete them.
func TestDrainEndpointOfUnreadyPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, key, writeSlices := withTerminatingPod(t)
		l.Cache.Pods[key].Deleting = false
		l.Cache.Pods[key].Ready = false
		index := writeSlices()
		l.acks.Set("n1", index)
		time.AfterFunc(time.Second, func() { l.acks.Set("n2", index) })
		start := time.Now()
		if late, err := l.DrainEndpoint(t.Context(), key, "uid-10.64.0.1"); err != nil || late != nil || time.Since(start) != time.Second+drainDelay {
			t.Errorf("DrainEndpoint = %v, %v after %v; want it to return after the last acknowledgement", late, err, time.Since(start))
		}
	})
}

func TestDrainEndpointEndsOnForcedDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, key, writeSlices := withTerminatingPod(t)
		writeSlices()
		done := make(chan error, 1)
		go func() {
			_, err := l.DrainEndpoint(t.Context(), key, "uid-10.64.0.1")
			done <- err
		}()
		time.Sleep(time.Second)
		m := l.Cache
		m.Lock()
		m.RemovePod(key)
		m.Unlock()
		start := time.Now()
		if err := <-done; err != nil || time.Since(start) > drainPoll {
			t.Errorf("DrainEndpoint returned %v after the deletion with error %v, want at most drainPoll and nil", time.Since(start), err)
		}
	})
}

func TestDrainEndpointTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, key, writeSlices := withTerminatingPod(t)
		l.acks.Set("n1", writeSlices())
		start := time.Now()
		late, err := l.DrainEndpoint(t.Context(), key, "uid-10.64.0.1")
		if err != nil || !slices.Equal(late, []string{"n2"}) || time.Since(start) != drainTimeout {
			t.Errorf("got late nodes %v after %v, error %v; want n2 after drainTimeout", late, time.Since(start), err)
		}
	})
}

func TestDrainEndpointTimeoutBeforeSlicesAreWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, key, _ := withTerminatingPod(t)
		late, err := l.DrainEndpoint(t.Context(), key, "uid-10.64.0.1")
		if err != nil || !slices.Equal(late, []string{"n1", "n2"}) {
			t.Errorf("got late nodes %v, error %v; want all live nodes", late, err)
		}
	})
}

// A localLog commits transactions directly to a store.
type localLog struct {
	controller.Consensus
	store *state.Store
}

func (l localLog) Store() *state.Store { return l.store }

func (l localLog) Commit(_ context.Context, txn *logv1.Txn) (uint64, error) {
	index := l.store.Index() + 1
	return index, l.store.Apply(index, txn)
}

// When the Service is deleted along with the Pod, no slice lists the Pod, but nodes may still route
// to the Pod.
func TestDrainEndpointAfterServiceDeletion(t *testing.T) {
	for _, terminating := range []bool{false, true} { // whether the Pod was terminating before the Service was deleted
		synctest.Test(t, func(t *testing.T) {
			l, key, writeSlices := withTerminatingPod(t)
			l.Cache.PutPod(webPod("10.64.0.1", func(p *cache.Pod) { p.Deleting = terminating }))
			needed := writeSlices()
			l.Cache.PutPod(webPod("10.64.0.1", func(p *cache.Pod) {
				p.Deleting = true
				p.Version = 5
			}))
			l.dropService(state.Key{Kind: object.KindService, Namespace: "default", Name: "web"})
			keys, _ := l.takeStale(10)
			if err := l.writeEndpoints(t.Context(), keys); err != nil {
				t.Fatal(err)
			}
			if remaining := l.Store.List(object.KindEndpointSlice, "", ""); len(remaining) > 0 {
				t.Fatalf("%v still exists", remaining[0].Key)
			}
			if !terminating {
				needed = l.Store.Index()
			}
			l.acks.Set("n1", needed)
			l.acks.Set("n2", needed-1)
			late, err := l.DrainEndpoint(t.Context(), key, "uid-10.64.0.1")
			if err != nil || !slices.Equal(late, []string{"n2"}) {
				t.Errorf("got late nodes %v, error %v; want n2, which has not seen the Service's deletion", late, err)
			}
			l.acks.Set("n2", needed)
			if late, err := l.DrainEndpoint(t.Context(), key, "uid-10.64.0.1"); err != nil || late != nil {
				t.Errorf("got late nodes %v, error %v; want none", late, err)
			}
		})
	}
}

func TestDrainEndpointSkipsUnselectedPod(t *testing.T) {
	m := withPods(webPod("10.64.0.1", func(p *cache.Pod) { p.Deleting = true }))
	if late, err := m.DrainEndpoint(t.Context(), state.Key{Kind: object.KindPod, Namespace: "default", Name: "p-10-64-0-1"}, "uid-10.64.0.1"); err != nil || late != nil {
		t.Errorf("DrainEndpoint() = %v, %v; want nil, nil", late, err)
	}
}

func TestResolvePolicy(t *testing.T) {
	m := withPods(webPod("10.64.0.1"), webPod("10.64.0.2", func(p *cache.Pod) { p.Labels = map[string]string{"role": "friend"} }), webPod("10.64.0.3", func(p *cache.Pod) {
		p.Key.Namespace = "shop"
		p.Labels = map[string]string{"role": "friend"}
	}))
	m.putNamespace("shop", map[string]string{"team": "blue"})
	m.putNamespace("default", nil)
	tcp := corev1.ProtocolTCP
	http := intstr.FromString("http")
	last := int32(9100)
	from := intstr.FromInt32(9000)
	friends := &metav1.LabelSelector{MatchLabels: map[string]string{"role": "friend"}}
	n := &networkingv1.NetworkPolicy{
		ObjectMeta: metav1.ObjectMeta{Name: "fence", Namespace: "default", UID: "f"},
		Spec: networkingv1.NetworkPolicySpec{
			PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress, networkingv1.PolicyTypeEgress},
			Ingress: []networkingv1.NetworkPolicyIngressRule{
				{From: []networkingv1.NetworkPolicyPeer{{PodSelector: friends}}, Ports: []networkingv1.NetworkPolicyPort{{Protocol: &tcp, Port: &http}}},
				{From: []networkingv1.NetworkPolicyPeer{{PodSelector: friends, NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"team": "blue"}}}}},
				{From: []networkingv1.NetworkPolicyPeer{{IPBlock: &networkingv1.IPBlock{CIDR: "192.0.2.0/24", Except: []string{"192.0.2.128/25", "192.0.2.0/26"}}}}},
			},
			Egress: []networkingv1.NetworkPolicyEgressRule{
				{To: []networkingv1.NetworkPolicyPeer{{PodSelector: friends}}, Ports: []networkingv1.NetworkPolicyPort{{Protocol: &tcp, Port: &http}, {Protocol: &tcp, Port: &from, EndPort: &last}}},
				{},
			},
		},
	}
	p, err := compile(n)
	if err != nil {
		t.Fatal(err)
	}
	key := object.KeyOf(n)
	m.policies[key] = p
	got := m.resolvePolicy(key).Spec
	want := networking.ResolvedNetworkPolicySpec{
		Ingress: &[]object.ResolvedRule{
			{Peers: []string{"10.64.0.2"}, Ports: []object.ResolvedPort{{Protocol: "TCP", Name: "http"}}},
			{Peers: []string{"10.64.0.3"}},
			{Blocks: []string{"192.0.2.64/26"}},
		},
		Egress: &[]object.ResolvedRule{
			{
				Peers: []string{"10.64.0.2"}, Ports: []object.ResolvedPort{{Protocol: "TCP", Port: 9000, EndPort: 9100}},
				Named: []object.ResolvedNamedPort{{Protocol: "TCP", Port: 8080, Peers: []string{"10.64.0.2"}}},
			},
			{All: true},
		},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("resolvePolicy() (-want +got):\n%s", diff)
	}
}

// The label with a namespace's name is not stored, and the namespace itself need not be.
func TestPolicySelectsNamespaceByName(t *testing.T) {
	m := withPods(
		webPod("10.64.0.1"),
		webPod("10.64.0.2", func(p *cache.Pod) { p.Key.Namespace = "shop" }),
	)
	m.putNamespace("shop", map[string]string{"team": "blue"})

	for namespace, want := range map[string]string{"default": "10.64.0.1", "shop": "10.64.0.2"} {
		byName := &metav1.LabelSelector{MatchLabels: map[string]string{corev1.LabelMetadataName: namespace}}
		n := &networkingv1.NetworkPolicy{
			ObjectMeta: metav1.ObjectMeta{Name: "fence", Namespace: "default", UID: "f"},
			Spec: networkingv1.NetworkPolicySpec{
				PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
				Ingress:     []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{{NamespaceSelector: byName}}}},
			},
		}
		p, err := compile(n)
		if err != nil {
			t.Fatal(err)
		}
		key := object.KeyOf(n)
		m.policies[key] = p

		got := m.resolvePolicy(key).Spec.Ingress
		if diff := cmp.Diff(&[]object.ResolvedRule{{Peers: []string{want}}}, got); diff != "" {
			t.Errorf("rules for namespace %s (-want +got):\n%s", namespace, diff)
		}
	}
}

func TestEnqueueLeftovers(t *testing.T) {
	deleted := service(intstr.FromInt32(8080))
	deleted.Name = "gone"
	m := withPods()
	m.putService(object.KeyOf(service(intstr.FromInt32(8080))), service(intstr.FromInt32(8080)))
	m.takeStale(10)
	var ops []*logv1.Op
	for _, obj := range []object.Object{
		newSlice(service(intstr.FromInt32(8080)), "web-1", []int32{8080}), newSlice(deleted, "gone-1", []int32{8080}),
		&object.ResolvedNetworkPolicy{ObjectMeta: metav1.ObjectMeta{Name: "fence", Namespace: "default", UID: "f"}},
	} {
		obj.SetUID("u")
		op, err := object.Put(obj, 0)
		if err != nil {
			t.Fatal(err)
		}
		ops = append(ops, op)
	}
	if err := m.Store.Apply(1, &logv1.Txn{Ops: ops}); err != nil {
		t.Fatal(err)
	}
	m.enqueueLeftovers()
	keys, _ := m.takeStale(10)
	if len(keys) != 1 || keys[0] != object.KeyOf(deleted) {
		t.Errorf("got queued Services %v, want only the deleted one", keys)
	}
	if got := m.stalePolicies.Take(10); len(got) != 1 {
		t.Errorf("got queued policies %v, want one", got)
	}
}
