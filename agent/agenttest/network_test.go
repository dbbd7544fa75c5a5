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

// apply has a user apply manifests.
func (c *Cluster) apply(manifests ...string) {
	c.user(func(ctx context.Context, p *person) error {
		return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(strings.Join(manifests, "\n---\n"))}))
	})
}

// leadTo lists where a machine sends who asks for an address of a Service.
func leadTo(m *Machine, vip string) (out []string) {
	at := netip.MustParseAddrPort(vip)
	f := loadbalancer.Frontend{Addr: at.Addr(), Protocol: loadbalancer.TCP, Port: at.Port()}
	s, there := m.table.Config().Frontends[f]
	if !there {
		return []string{"nowhere"}
	}
	for _, e := range s.Endpoints {
		out = append(out, e.String())
	}
	return out
}

// watchStops has f called when a container is told to end.
func (c *Cluster) watchStops(f func(container.ID)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.onStop = f
}

// webEverywhere waits until all machines send to just the ready Pods behind it.
func (c *Cluster) webEverywhere(patience time.Duration, what string, n int, machines []*Machine) bool {
	return c.eventually(patience, what, func() string {
		var want []netip.Addr
		for _, p := range decoded[corev1.Pod](c.stores.best(), object.KindPod) {
			if p.Labels["app"] == "web" && p.DeletionTimestamp == nil && isReady(p) {
				want = append(want, netip.MustParseAddr(p.Status.PodIP))
			}
		}
		slices.SortFunc(want, netip.Addr.Compare)
		if len(want) != n {
			return fmt.Sprintf("%d Pods are ready", len(want))
		}
		for _, m := range machines {
			if got := behindWeb(m); !slices.Equal(got, want) {
				return fmt.Sprintf("%s sends to %v, and %v are ready", m.Name, got, want)
			}
		}
		return ""
	})
}

// stayer is a Pod behind the same Service as the others, with plenty of time to end.
const stayer = `apiVersion: v1
kind: Pod
metadata: {name: stayer, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 60
  containers: [{name: main, image: program:v1}]`

// No Pod of five hundred that go at once is told to end while any machine sends to it, as
// there is another. That one has nobody beside it, and is sent to until it ends.
func TestFiveHundredPodsGoAtOnce(t *testing.T) {
	t.Parallel()
	inCluster(t, 5, func(c *Cluster) {
		if !c.eventually(time.Minute, "three vote", c.settled) {
			return
		}
		c.apply(string(deployment("web", 500, 1)), stayer, webService)
		if !c.webEverywhere(5*time.Minute, "all are behind the Service", 501, c.machines) {
			return
		}
		addrs, last := map[string]netip.Addr{}, ""
		for _, p := range decoded[corev1.Pod](c.stores.best(), object.KindPod) {
			addrs[string(p.UID)] = netip.MustParseAddr(p.Status.PodIP)
			if p.Name == "stayer" {
				last = string(p.UID)
			}
		}
		var mu sync.Mutex
		early, told := map[string]int{}, map[string]time.Time{}
		c.watchStops(func(id container.ID) {
			mu.Lock()
			defer mu.Unlock()
			told[id.Pod] = time.Now()
			for _, m := range c.machines {
				if slices.Contains(behindWeb(m), addrs[id.Pod]) {
					early[id.Pod]++
				}
			}
		})
		remove := func(kind, name string, left int) (began time.Time) {
			began = time.Now()
			c.user(func(ctx context.Context, p *person) error {
				return errOf(p.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: kind, Namespace: "default", Name: name}}, GraceSeconds: -1}))
			})
			c.eventually(2*time.Minute, "they are gone", func() string {
				if n := len(decoded[corev1.Pod](c.stores.best(), object.KindPod)); n != left {
					return fmt.Sprintf("%d are left", n)
				}
				return ""
			})
			c.webEverywhere(time.Second, "no machine sends to who is gone", left, c.machines)
			return began
		}
		began := remove("deployment", "web", 1)
		// One after the other, their two seconds of grace would be a thousand.
		if took := time.Since(began); took > time.Minute {
			c.fail("it took %v", took)
		}
		mu.Lock()
		if len(told) != 500 || len(early) > 0 {
			c.fail("of %d Pods that were told to end, machines still sent to %d", len(told), len(early))
		}
		mu.Unlock()
		began = remove("pod", "stayer", 0)
		mu.Lock()
		defer mu.Unlock()
		if early[last] != len(c.machines) {
			c.fail("%d machines sent to the last Pod when it was told to end, want all", early[last])
		}
		if waited := told[last].Sub(began); waited < 0 || waited > 5*time.Second {
			c.fail("the last Pod was told to end after %v", waited)
		}
	})
}

func TestANodeThatWasOffHasNoStaleEndpoints(t *testing.T) {
	t.Parallel()
	testNoStaleEndpointsAfter(t, time.Minute)
}

// testNoStaleEndpointsAfter powers a node off while its Pods are replaced, one Service is deleted and
// another is created.
func testNoStaleEndpointsAfter(t *testing.T, downtime time.Duration) {
	t.Helper()
	inCluster(t, 5, func(c *Cluster) {
		if !c.eventually(time.Minute, "three vote", c.settled) {
			return
		}
		c.apply(string(deployment("web", 6, 1)), webService,
			"apiVersion: v1\nkind: Service\nmetadata: {name: old}\nspec: {clusterIP: 10.96.7.8, selector: {app: web}, ports: [{port: 80}]}")
		if !c.webEverywhere(time.Minute, "all six are behind the Service", 6, c.machines) {
			return
		}
		away := c.machines[4]
		if away == c.leader() {
			away = c.machines[3]
		}
		c.PowerOff(away)
		rest := slices.DeleteFunc(slices.Clone(c.machines), func(m *Machine) bool { return m == away })
		c.webEverywhere(time.Minute, "its Pods run elsewhere", 6, rest)
		c.apply(string(deployment("web", 4, 2)),
			"apiVersion: v1\nkind: Service\nmetadata: {name: new}\nspec: {clusterIP: 10.96.7.9, selector: {app: web}, ports: [{port: 80}]}")
		c.user(func(ctx context.Context, p *person) error {
			return errOf(p.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "service", Namespace: "default", Name: "old"}}, GraceSeconds: -1}))
		})
		c.pass(downtime)
		c.Start(away)
		c.webEverywhere(10*time.Second, "it sends to those that are there now", 4, c.machines)
		c.eventually(time.Second, "it knows the Services that there are", func() string {
			if got := leadTo(away, "10.96.7.8:80"); !slices.Equal(got, []string{"nowhere"}) {
				return fmt.Sprintf("the old one leads to %v", got)
			}
			if got, want := leadTo(away, "10.96.7.9:80"), leadTo(c.leader(), "10.96.7.9:80"); len(got) != 4 || !slices.Equal(got, want) {
				return fmt.Sprintf("the new one leads to %v, and at the leader to %v", got, want)
			}
			return ""
		})
	})
}

// Selectors that choose nothing or everything, and a name of a port that means another
// number in some Pods.
func TestServicesOfNobodyOfAllAndOfTwoPortsOfOneName(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		if !c.eventually(time.Minute, "three vote", c.settled) {
			return
		}
		with := func(name string, port int) string {
			body := strings.Replace(string(deployment(name, 2, 1)), "labels: {app: "+name+"}", "labels: {app: "+name+", tier: all}", 1)
			return strings.Replace(body, "image: program:v1", fmt.Sprintf("image: program:v1\n        ports: [{name: http, containerPort: %d}]", port), 1)
		}
		service := func(name, vip, selector string) string {
			return fmt.Sprintf("apiVersion: v1\nkind: Service\nmetadata: {name: %s}\nspec: {clusterIP: %s, selector: {%s}, ports: [{name: http, port: 80, targetPort: http}]}", name, vip, selector)
		}
		c.apply(with("one", 8001), with("two", 8002), service("nobody", "10.96.7.1", "app: nobody"), service("all", "10.96.7.2", "tier: all"), service("first", "10.96.7.3", "app: one"))
		ports := func(m *Machine, vip string) map[string]int {
			out := map[string]int{}
			for _, e := range leadTo(m, vip) {
				if at, err := netip.ParseAddrPort(e); err == nil {
					out[fmt.Sprint(at.Port())]++
				} else {
					out[e]++
				}
			}
			return out
		}
		c.eventually(time.Minute, "each Service leads where it should", func() string {
			for _, m := range c.machines {
				got := fmt.Sprint(ports(m, "10.96.7.1:80"), ports(m, "10.96.7.2:80"), ports(m, "10.96.7.3:80"))
				if want := "map[] map[8001:2 8002:2] map[8001:2]"; got != want {
					return fmt.Sprintf("%s: %s, want %s", m.Name, got, want)
				}
			}
			return ""
		})
	})
}
