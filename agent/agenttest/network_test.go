package agenttest

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// apply applies manifests through the API.
func (c *Cluster) apply(manifests ...string) {
	c.callAPI(func(ctx context.Context, p *apiClient) error {
		return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(strings.Join(manifests, "\n---\n"))}))
	})
}

// endpoints returns the endpoints to which m routes a Service address.
func endpoints(m *Machine, vip string) (out []string) {
	at := netip.MustParseAddrPort(vip)
	f := loadbalancer.Frontend{Addr: at.Addr(), Protocol: loadbalancer.TCP, Port: at.Port()}
	s, ok := m.table.Config().Frontends[f]
	if !ok {
		return []string{"nowhere"}
	}
	for _, e := range s.Endpoints {
		out = append(out, e.String())
	}
	return out
}

// watchStops registers f to be called when a container is first stopped.
func (c *Cluster) watchStops(f func(container.ID)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.onStop = f
}

// awaitWebEndpoints waits until n web Pods are ready and the given machines route to exactly those.
func (c *Cluster) awaitWebEndpoints(timeout time.Duration, desc string, n int, machines []*Machine) bool {
	return c.eventually(timeout, desc, func() string {
		var want []netip.Addr
		for _, p := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
			if p.Labels["app"] == "web" && p.DeletionTimestamp == nil && isReady(p) {
				want = append(want, netip.MustParseAddr(p.Status.PodIP))
			}
		}
		slices.SortFunc(want, netip.Addr.Compare)
		if len(want) != n {
			return fmt.Sprintf("%d Pods are ready", len(want))
		}
		for _, m := range machines {
			if got := webEndpoints(m); !slices.Equal(got, want) {
				return fmt.Sprintf("%s routes to %v, want %v", m.Name, got, want)
			}
		}
		return ""
	})
}

// stayer is an additional Pod behind the web Service. It has a long grace period.
const stayer = `apiVersion: v1
kind: Pod
metadata: {name: stayer, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 60
  containers: [{name: main, image: program:v1}]`

// When 500 Pods are deleted at once and another endpoint remains, no Pod may be stopped while a
// node still routes to it. The last endpoint receives traffic until it exits.
func TestMassDeletionRemovesEndpointsFirst(t *testing.T) {
	t.Parallel()
	inCluster(t, 5, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		c.apply(string(deployment("web", 500, 1)), stayer, webService)
		if !c.awaitWebEndpoints(5*time.Minute, "all Pods are endpoints of the Service", 501, c.machines) {
			return
		}
		addrs := map[string]netip.Addr{}
		last := ""
		for _, p := range decoded[corev1.Pod](c.stores.latest(), object.KindPod) {
			addrs[string(p.UID)] = netip.MustParseAddr(p.Status.PodIP)
			if p.Name == "stayer" {
				last = string(p.UID)
			}
		}
		var mu sync.Mutex
		early := map[string]int{}
		stoppedAt := map[string]time.Time{}
		c.watchStops(func(id container.ID) {
			mu.Lock()
			defer mu.Unlock()
			stoppedAt[id.Pod] = time.Now()
			for _, m := range c.machines {
				if slices.Contains(webEndpoints(m), addrs[id.Pod]) {
					early[id.Pod]++
				}
			}
		})
		remove := func(kind, name string, remaining int) (start time.Time) {
			start = time.Now()
			c.callAPI(func(ctx context.Context, p *apiClient) error {
				return errOf(p.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: kind, Namespace: "default", Name: name}}, GraceSeconds: -1}))
			})
			c.eventually(2*time.Minute, "the Pods are deleted", func() string {
				if n := len(decoded[corev1.Pod](c.stores.latest(), object.KindPod)); n != remaining {
					return fmt.Sprintf("%d Pods remain", n)
				}
				return ""
			})
			c.awaitWebEndpoints(time.Second, "no node routes to a deleted Pod", remaining, c.machines)
			return start
		}
		start := remove("deployment", "web", 1)
		// Stopping them one at a time would take 500 grace periods of 2s.
		if took := time.Since(start); took > time.Minute {
			c.fail("deleting 500 Pods took %v, want at most a minute", took)
		}
		mu.Lock()
		if len(stoppedAt) != 500 || len(early) > 0 {
			c.fail("%d Pods were stopped, %d of them while still receiving traffic; want 500 and 0", len(stoppedAt), len(early))
		}
		mu.Unlock()
		start = remove("pod", "stayer", 0)
		mu.Lock()
		defer mu.Unlock()
		if early[last] != len(c.machines) {
			c.fail("%d nodes routed to the last Pod when it was stopped, want all", early[last])
		}
		if waited := stoppedAt[last].Sub(start); waited < 0 || waited > 5*time.Second {
			c.fail("the last Pod was stopped %v after its deletion, want at most 5s", waited)
		}
	})
}

func TestNoStaleEndpointsAfterDowntime(t *testing.T) {
	t.Parallel()
	testNoStaleEndpointsAfter(t, time.Minute)
}

// testNoStaleEndpointsAfter powers a node off while its Pods are replaced, one Service is deleted and
// another is created.
func testNoStaleEndpointsAfter(t *testing.T, downtime time.Duration) {
	t.Helper()
	inCluster(t, 5, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		c.apply(string(deployment("web", 6, 1)), webService,
			"apiVersion: v1\nkind: Service\nmetadata: {name: old}\nspec: {clusterIP: 10.96.7.8, selector: {app: web}, ports: [{port: 80}]}")
		if !c.awaitWebEndpoints(time.Minute, "the Service has six endpoints", 6, c.machines) {
			return
		}
		victim := c.machines[4]
		if victim == c.leader() {
			victim = c.machines[3]
		}
		c.PowerOff(victim)
		others := slices.DeleteFunc(slices.Clone(c.machines), func(m *Machine) bool { return m == victim })
		c.awaitWebEndpoints(time.Minute, "the node's Pods are rescheduled", 6, others)
		c.apply(string(deployment("web", 4, 2)),
			"apiVersion: v1\nkind: Service\nmetadata: {name: new}\nspec: {clusterIP: 10.96.7.9, selector: {app: web}, ports: [{port: 80}]}")
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			return errOf(p.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "service", Namespace: "default", Name: "old"}}, GraceSeconds: -1}))
		})
		c.advance(downtime)
		c.Start(victim)
		c.awaitWebEndpoints(10*time.Second, "the node routes to the current Pods", 4, c.machines)
		c.eventually(time.Second, "the node has the current Services", func() string {
			if got := endpoints(victim, "10.96.7.8:80"); !slices.Equal(got, []string{"nowhere"}) {
				return fmt.Sprintf("the deleted Service routes to %v", got)
			}
			if got, want := endpoints(victim, "10.96.7.9:80"), endpoints(c.leader(), "10.96.7.9:80"); len(got) != 4 || !slices.Equal(got, want) {
				return fmt.Sprintf("the new Service routes to %v on the restarted node, but to %v on the leader", got, want)
			}
			return ""
		})
	})
}

// The selectors match no Pods or all Pods, and a named port has different numbers in different
// Pods.
func TestServiceSelectorsAndNamedPorts(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		manifest := func(name string, port int) string {
			body := strings.Replace(string(deployment(name, 2, 1)), "labels: {app: "+name+"}", "labels: {app: "+name+", tier: all}", 1)
			return strings.Replace(body, "image: program:v1", fmt.Sprintf("image: program:v1\n        ports: [{name: http, containerPort: %d}]", port), 1)
		}
		service := func(name, vip, selector string) string {
			return fmt.Sprintf("apiVersion: v1\nkind: Service\nmetadata: {name: %s}\nspec: {clusterIP: %s, selector: {%s}, ports: [{name: http, port: 80, targetPort: http}]}", name, vip, selector)
		}
		c.apply(manifest("one", 8001), manifest("two", 8002), service("nobody", "10.96.7.1", "app: nobody"), service("all", "10.96.7.2", "tier: all"), service("first", "10.96.7.3", "app: one"))
		ports := func(m *Machine, vip string) map[string]int {
			out := map[string]int{}
			for _, e := range endpoints(m, vip) {
				if at, err := netip.ParseAddrPort(e); err == nil {
					out[fmt.Sprint(at.Port())]++
				} else {
					out[e]++
				}
			}
			return out
		}
		c.eventually(time.Minute, "each Service has the right endpoints", func() string {
			for _, m := range c.machines {
				got := fmt.Sprint(ports(m, "10.96.7.1:80"), ports(m, "10.96.7.2:80"), ports(m, "10.96.7.3:80"))
				if want := "map[] map[8001:2 8002:2] map[8001:2]"; got != want {
					return fmt.Sprintf("%s: got %s, want %s", m.Name, got, want)
				}
			}
			return ""
		})
	})
}
