package ports

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	"github.com/skein-dev/skein/runtime/firewall"
	"github.com/skein-dev/skein/runtime/network"
)

// A node is a Planner with a fake host.
type node struct {
	*testing.T
	store   *state.Store
	file    string
	planner *Planner
	stop    func()

	mu      sync.Mutex
	sockets []network.Listening
	polls   int
	blocked []uint16
}

func site() *ingress.Site { return &ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: "shop.test"}} }

func run(t *testing.T, test func(*node)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &node{T: t, store: state.New(), file: filepath.Join(t.TempDir(), "ports")}
		n.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}})
		n.start()
		defer func() { n.stop() }()
		test(n)
	})
}

func (n *node) start() {
	ready := make(chan struct{})
	done := make(chan error)
	close(ready)
	n.planner = New(Config{
		Node: "n1", Address: netip.MustParseAddr("192.0.2.1"), Store: n.store, Ready: ready, File: n.file, Firewall: n,
		PortUsers: func(...uint16) ([]network.Listening, error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.polls++
			return n.sockets, nil
		},
		Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(n.Context())
	go func() { done <- n.planner.Run(ctx) }()
	n.stop = func() {
		cancel()
		if err := <-done; err != nil {
			n.Error(err)
		}
	}
}

func (*node) Detect() (firewall.Host, error) {
	return firewall.Host{Input: []firewall.Filter{{Manager: firewall.UFW}}}, nil
}

func (*node) Closed(...uint16) ([]uint16, error) { return nil, nil }

func (n *node) Reaches(_ context.Context, to netip.AddrPort) (bool, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !slices.Contains(n.blocked, to.Port()), nil
}

func (n *node) listen(sockets ...network.Listening) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sockets = sockets
}

func (n *node) block(ports ...uint16) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blocked = ports
}

func (n *node) version(obj object.Object) uint64 {
	if row, ok := n.store.Get(object.KeyOf(obj)); ok {
		return row.Version
	}
	return 0
}

func (n *node) commit(op *logv1.Op) {
	n.Helper()
	if err := n.store.Apply(n.store.Index()+1, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		n.Fatal(err)
	}
	synctest.Wait()
}

func (n *node) put(obj object.Object) {
	n.Helper()
	obj.SetUID("uid")
	op, err := object.Put(obj, n.version(obj))
	if err != nil {
		n.Fatal(err)
	}
	n.commit(op)
}

func (n *node) delete(obj object.Object) { n.commit(object.Delete(object.KeyOf(obj), n.version(obj))) }

// want waits for the given duration, then checks the planned listeners and that the reported
// problems contain problem.
func (n *node) want(after time.Duration, listeners, problem string) {
	n.Helper()
	time.Sleep(after)
	synctest.Wait()
	plan := n.planner.Plan()
	var got []string
	for _, l := range plan.Listeners {
		got = append(got, strings.TrimPrefix(l.Addr.String(), "0.0.0.0:"))
	}
	problems := plan.Firewall
	for _, c := range plan.Conflicts {
		problems += c.String()
	}
	if strings.Join(got, " ") != listeners || !strings.Contains(problems, problem) || problem == "" && problems != "" {
		n.Errorf("got listeners %v and problems %q, want %s and %q", got, problems, listeners, problem)
	}
}

func loadBalancer(name string, port int32) *corev1.Service {
	return &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: port, Protocol: "TCP"}}},
	}
}

func TestIdleWithoutSites(t *testing.T) {
	run(t, func(n *node) {
		n.put(site())
		n.want(0, "80 443", "")
		n.delete(site())
		polls := n.polls
		time.Sleep(time.Hour)
		synctest.Wait()
		if n.planner.Plan() != nil || n.polls != polls {
			n.Errorf("got plan %v and %d more polls, want none", n.planner.Plan(), n.polls-polls)
		}
	})
}

func TestServiceKeepsPort(t *testing.T) {
	run(t, func(n *node) {
		first, second, late := loadBalancer("first", 80), loadBalancer("second", 80), loadBalancer("late", 443)
		networking.AwaitPorts(second, networking.ReasonPortTaken, "", metav1.Now())
		networking.AwaitPorts(late, networking.ReasonRouterHasPort, "", metav1.Now())
		for _, obj := range []object.Object{first, second, late, site()} {
			n.put(obj)
		}
		n.want(0, "443", "port 80/TCP on every node because service default/first uses it")
		n.delete(first)
		n.want(0, "443", "service default/second")
		second.Status = corev1.ServiceStatus{}
		second.Spec.LoadBalancerIP = "192.0.2.50"
		n.put(second)
		n.want(0, "80 443", "")
	})
}

func TestPodTakesPort(t *testing.T) {
	run(t, func(n *node) {
		n.put(site())
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "proxy"}, Spec: corev1.PodSpec{
			NodeName: "n2", Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{ContainerPort: 8443, HostPort: 443}}}},
		}}
		n.put(pod)
		n.want(0, "80 443", "")
		pod.Spec.NodeName = "n1"
		n.put(pod)
		n.want(0, "80", "port 443/TCP on node n1 because pod default/proxy uses it")
		n.delete(pod)
		n.want(podGrace-time.Second, "80", "pod default/proxy")
		n.want(2*time.Second, "80 443", "")
	})
}

func TestProgramKeepsPort(t *testing.T) {
	run(t, func(n *node) {
		nginx := network.Listening{Port: 80, Program: "nginx"}
		router := network.Listening{Port: 443, Own: true}
		n.listen(nginx, router)
		n.put(site())
		n.want(0, "443", "because nginx uses it")
		n.listen(router) // a restart
		n.want(programGrace-time.Second, "443", "nginx")
		n.listen(nginx, router)
		n.want(time.Minute, "443", "because nginx uses it")

		n.stop() // a reboot
		n.listen()
		n.start()
		n.want(bootGrace-time.Second, "443", "nginx")
		n.listen(nginx)
		n.want(time.Minute, "443", "because nginx uses it")

		n.listen()
		n.want(programGrace+time.Second, "80 443", "")
		n.stop()
		n.start()
		n.want(0, "80 443", "")
	})
}

func TestUndeclaredPortSurvivesCrashLoop(t *testing.T) {
	run(t, func(n *node) {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "proxy"}, Spec: corev1.PodSpec{NodeName: "n1", HostNetwork: true}}
		n.put(pod)
		n.listen(network.Listening{Port: 80, Program: "caddy", Cgroup: "/skein/uid/main"})
		n.put(site())
		n.listen()
		n.want(10*time.Minute, "443", "pod default/proxy")
		n.delete(pod)
		n.want(programGrace+time.Second, "80 443", "")
	})
}

func TestPoolAddressAndExclusion(t *testing.T) {
	run(t, func(n *node) {
		n.put(loadBalancer("web", 80))
		n.put(site())
		router := &ingress.Router{ObjectMeta: metav1.ObjectMeta{Name: ingress.RouterName}, Spec: ingress.RouterSpec{Address: "192.0.2.50"}}
		n.put(router)
		n.want(0, "169.254.53.80:7480 169.254.53.80:7443", "")
		n.block(443)
		n.want(time.Minute, "169.254.53.80:7480 169.254.53.80:7443", "port 443; run as root on n1: ufw allow 7443/tcp")
		n.delete(router)
		n.want(0, "443", "service default/web")
		n.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", Labels: map[string]string{corev1.LabelNodeExcludeBalancers: ""}}})
		n.want(0, "", "")
	})
}

func TestFirewall(t *testing.T) {
	run(t, func(n *node) {
		n.block(80, 443)
		n.put(site())
		n.want(firewallRecheck, "80 443", "")
		n.want(firewallRecheck, "80 443",
			"the host firewall (ufw) blocks the router's ports 80 and 443; run as root on n1: ufw allow 80/tcp && ufw allow 443/tcp")
		n.block()
		n.want(firewallRecheck, "80 443", "")
	})
}

func TestIPv6(t *testing.T) {
	t.Parallel()
	cfg := Config{IPv6: func() bool { return true }}
	got := fmt.Sprint(New(cfg).compute(&clusterState{node: "n1", shared: 1}, newOwners(cfg)).Listeners)
	if want := "[{0.0.0.0:80 80 false  invalid IP} {[::]:80 80 false  invalid IP} {0.0.0.0:443 443 true  invalid IP} {[::]:443 443 true  invalid IP}]"; got != want {
		t.Errorf("listeners = %s, want %s", got, want)
	}
}

func TestGatewayPorts(t *testing.T) {
	run(t, func(n *node) {
		n.put(&ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: ingress.ScopedSiteName("ns/gw:8080", "")}})
		g := &ingress.GatewayAddress{ObjectMeta: metav1.ObjectMeta{Name: "g"}}
		g.Status.Ports = []ingress.BoundPort{{GatewayPort: ingress.GatewayPort{Port: 8080}, Local: 61100}}
		n.put(g)
		n.want(0, "169.254.53.80:61100", "")
		n.put(site())
		n.want(0, "80 443 169.254.53.80:61100", "")
		n.delete(site())
		n.block(8080)
		n.want(time.Minute, "169.254.53.80:61100", "port 8080; run as root on n1: ufw allow 61100/tcp")
		n.delete(g)
		n.want(0, "", "")
	})
}
