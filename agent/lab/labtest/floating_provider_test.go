//go:build lab

package labtest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/agent/network/addressprovider"
	"github.com/skein-dev/skein/agent/network/addressprovider/hetznertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

const (
	routedAddr    = "203.0.113.7"
	providerURL   = "http://10.213.0.254:8099"
	providerToken = "provider-canary-token"
	providerDelay = time.Second
)

// A hoster turns the lab's switch into the router of a hosting provider. The visitor is in another
// network, so only a route in the switch leads to routedAddr.
type hoster struct {
	*lab
	visitor  place.Place
	switchNS string
	// moving is held during each request of a steady visitor. A move resets the open connections, so
	// it must fall between two requests.
	moving sync.Mutex
}

func newHoster(l *lab) *hoster {
	l.Helper()
	ns := l.clientNamespace()
	h := &hoster{lab: l, visitor: place.Place{Path: "/run/netns/" + ns}, switchNS: "skein-" + name + "-switch"}
	h.shell(strings.ReplaceAll(`ip -n SWITCH link add client type veth peer name eth0 netns VISITOR
ip -n SWITCH addr add 198.51.100.1/24 dev client
ip -n SWITCH link set client up
ip netns exec SWITCH sh -c 'echo 1 > /proc/sys/net/ipv4/ip_forward'
ip -n VISITOR addr add 198.51.100.2/24 dev eth0
ip -n VISITOR link set eth0 up
ip -n VISITOR route add default via 198.51.100.1`, "VISITOR", ns))
	return h
}

func (h *hoster) shell(script string) {
	h.Helper()
	if out, err := exec.Command("sh", "-ec", strings.ReplaceAll(script, "SWITCH", h.switchNS)).CombinedOutput(); err != nil {
		h.Errorf("%s: %v\n%s", script, err, out)
	}
}

func (h *hoster) route(addr, via string) {
	h.moving.Lock()
	defer h.moving.Unlock()
	h.shell("ip -n SWITCH route replace " + addr + " via " + via)
}

// serve serves the provider's API at providerURL.
func (h *hoster) serve(handler http.Handler) {
	h.Helper()
	listener, err := place.Place{Path: "/run/netns/" + h.switchNS}.Listen(strings.TrimPrefix(providerURL, "http://"))
	if err != nil {
		h.Fatal(err)
	}
	server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }()
	h.Cleanup(func() { _ = server.Close() })
}

// serveHetzner serves a project whose servers have the nodes' addresses as private addresses. The
// route leads to the address that via returns.
func (h *hoster) serveHetzner(via func(private string) string) *hetznertest.API {
	p := hetznertest.Project{
		Token: providerToken, Delay: providerDelay,
		FloatingIPs: []hetznertest.FloatingIP{{IP: "203.0.113.1"}, {IP: "203.0.113.2"}, {IP: routedAddr}},
		Moved:       func(ip string, to hetznertest.Server) { h.route(ip, via(to.PrivateIP)) },
	}
	for _, n := range h.nodes() {
		p.Servers = append(p.Servers, hetznertest.Server{Name: "server-" + n.Name, PrivateIP: networking.NodeIP(&n).String()})
	}
	api := hetznertest.New(p)
	h.serve(api)
	h.Cleanup(func() { api.With(func(p *hetznertest.Project) { p.Moved = nil }) })
	return api
}

func (h *hoster) createPool(flags ...string) {
	h.Helper()
	file := filepath.Join(h.TempDir(), "token")
	if err := os.WriteFile(file, []byte(providerToken+"\n"), 0o600); err != nil {
		h.Fatal(err)
	}
	h.Log(h.skein(append([]string{"create", "addresspool", "public", "--addresses", routedAddr, "--token-file", file}, flags...)...))
}

// visit makes one request for the shop on a new connection.
func (h *hoster) visit(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+routedAddr+"/", http.NoBody)
	if err != nil {
		return err
	}
	req.Host = "shop.localhost"
	resp, err := h.visitor.Client(false).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("status %d", resp.StatusCode)
	}
	return nil
}

// awaitRouted waits until the provider routes the address to its holder, and returns that node.
func (h *hoster) awaitRouted() (node string) {
	h.Helper()
	h.await(time.Minute, "the provider to route the address to its holder", func() string {
		var p object.AddressPool
		h.object(&p, "addresspool", "public")
		uses := p.RoutedUses()
		if len(uses) != 1 || uses[0].Node == "" || p.RouteProblem(uses[0]) != "" {
			return fmt.Sprintf("%+v", p.Status)
		}
		if err := h.visit(time.Second); err != nil {
			return err.Error()
		}
		node = uses[0].Node
		return ""
	})
	return node
}

// moveTo makes a node the holder.
func (h *hoster) moveTo(node string) {
	h.Helper()
	var others []string
	for other := range h.nodes() {
		if other != node {
			others = append(others, other)
			h.skein("label", "node", other, corev1.LabelNodeExcludeBalancers+"=true")
		}
	}
	h.await(time.Minute, "the address to move to "+node, func() string { return strings.TrimPrefix(h.awaitRouted(), node) })
	for _, other := range others {
		h.skein("label", "node", other, corev1.LabelNodeExcludeBalancers+"-")
	}
	h.await(time.Minute, "another node to be able to take over", func() string {
		if out := h.try("doctor", "failover", node).out; !strings.Contains(out, "unreachable until") {
			return out
		}
		return ""
	})
}

// cutPower cuts the holder's power, and logs the time until ten requests in a row succeed.
func (h *hoster) cutPower(role string) {
	h.Helper()
	node := h.awaitRouted()
	cut := h.predictPowerCut(node)
	if a := cut.prediction.GetAddresses(); len(a) != 1 || a[0].GetProblem() {
		h.Errorf("predicted %v, want an address that moves", a)
	}
	start := time.Now()
	cut.kill()
	var outage time.Duration
	for successes := 0; successes < 10; successes++ {
		if err := h.visit(200 * time.Millisecond); err != nil {
			outage = time.Since(start)
			successes = -1
			if outage > time.Minute {
				h.Fatalf("the address did not recover: %v", err)
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
	h.Logf("%s (%s) lost power; the last request failed after %v; the address is on %s", node, role, outage.Round(10*time.Millisecond), h.awaitRouted())
	h.lab.lab("heal")
	h.awaitNode(time.Minute, node, "True AgentReady")
}

// visitDuring makes requests while f runs and for some time afterwards. None may fail.
func (h *hoster) visitDuring(what string, f func()) {
	h.Helper()
	ctx, cancel := context.WithCancel(h.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		count := 0
		for ; ctx.Err() == nil; count++ {
			h.moving.Lock()
			err := h.visit(5 * time.Second)
			h.moving.Unlock()
			if err != nil {
				h.Errorf("request %d during %s: %v", count, what, err)
				return
			}
			time.Sleep(20 * time.Millisecond)
		}
		h.Logf("%d requests succeeded during %s", count, what)
	})
	f()
	time.Sleep(3 * time.Second) // longer than an address lasts without renewals
}

func (h *hoster) awaitStatus(text string) {
	h.Helper()
	h.await(90*time.Second, "status to report "+text, func() string {
		if out := h.try("status").out; !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
			return out
		}
		return ""
	})
}

const routedIngress = `{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: shop},
spec: {rules: [{host: shop.localhost, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: front, port: {number: 80}}}}]}}]}}`

func TestHetznerMovesTheRoutersAddress(t *testing.T) {
	h := newHoster(startLab(t, 3))
	api := h.serveHetzner(func(private string) string { return private })
	h.apply(shop)
	h.apply(strings.Replace(front, "LoadBalancer", "ClusterIP", 1))
	h.createPool("--provider", "hetzner", "--url", providerURL+"/v1")
	h.skein("router", "set", "--address", routedAddr)
	h.apply(routedIngress)
	t.Logf("the provider takes %v for a move", providerDelay)

	_, follower := h.leader()
	h.moveTo(follower)
	h.cutPower("a follower")
	leader, _ := h.leader()
	h.moveTo(leader)
	h.cutPower("the leader")

	// The node goes off the network as soon as its drain has returned.
	api.With(func(p *hetznertest.Project) { p.Delay = 6 * time.Second })
	node := h.awaitRouted()
	h.visitDuring("a drain", func() {
		t.Log(h.skein("drain", node))
		if got := api.ServerOf(routedAddr); got == "server-"+node {
			t.Errorf("the drain returned while the address was routed to %s", got)
		}
		h.killUnpredicted("it has been drained", node)
	})
	h.lab.lab("heal")
	h.awaitNode(time.Minute, node, "True AgentReady")
	h.skein("uncordon", node)

	node = h.awaitRouted()
	api.With(func(p *hetznertest.Project) {
		p.Token = "new"
		p.Delay = providerDelay
	})
	h.visitDuring("a drain with a revoked token", func() {
		h.awaitStatus("the token is invalid or revoked")
		got := h.try("doctor", "failover", node)
		t.Log(got.out)
		if got.code != 1 || !strings.Contains(got.out, "address "+routedAddr+": calls to the provider fail") {
			t.Errorf("doctor failover: exit code %d, want 1 and the failing provider", got.code)
		}
		got = h.try("drain", node, "--timeout", "15s")
		t.Log(got.err)
		if got.code == 0 || !strings.Contains(got.err, "still routes "+routedAddr+" to "+node) {
			t.Errorf("drain: exit code %d, want an error about the route", got.code)
		}
		for _, args := range [][]string{{"status"}, {"explain", "addresspool/public"}, {"explain", "http://shop.localhost"}, {"describe", "addresspool", "public"}} {
			out := h.try(args...).out
			t.Log(out)
			contains(h.lab, strings.Join(args, " "), strings.Join(strings.Fields(out), " "), "still routes "+routedAddr+" to "+node)
		}
		h.skein("-n", "skein-system", "patch", "secret/addresspool-public", "-p", "stringData: {token: new}")
		node = h.awaitRouted()
	})

	h.visitDuring("a restart of the agent", func() {
		h.lab.lab("stop", node)
		time.Sleep(3 * time.Second)
		h.lab.lab("start", node)
	})
}

func TestShutdownWaitsForTheProvider(t *testing.T) {
	h := newHoster(startLab(t, 3))
	api := h.serveHetzner(func(private string) string { return private })
	h.apply(shop)
	h.createPool("--provider", "hetzner", "--url", providerURL+"/v1")
	h.apply(front)
	node := h.awaitRouted()
	api.With(func(p *hetznertest.Project) { p.Delay = 8 * time.Second })
	h.visitDuring("a shutdown", func() {
		got := h.inNode(node, "handover", "--now", "--socket", filepath.Join(h.dir, node, "skein.sock"))
		t.Log(got.out, got.err)
		if got.code != 0 || api.ServerOf(routedAddr) == "server-"+node {
			t.Errorf("handover: exit code %d, and the address is routed to %s", got.code, api.ServerOf(routedAddr))
		}
		h.killUnpredicted("it has shut down", node)
	})
}

// The nodes have a private and a public interface, and strict reverse-path filters. Two lose power, so
// that there is no leader.
func TestRoutedAddressOnThePublicInterface(t *testing.T) {
	h := newHoster(startLab(t, 3, "--pod-network", "tunnel"))
	public := func(private string) string { return strings.Replace(private, "10.213.0.", "198.18.0.", 1) }
	h.shell("ip -n SWITCH link add public type bridge; ip -n SWITCH addr add 198.18.0.254/24 dev public; ip -n SWITCH link set public up")
	for _, n := range h.nodes() {
		h.shell(strings.NewReplacer("NODE", "skein-"+name+"-"+n.Name, "PORT", "pub-"+n.Name, "ADDR", public(networking.NodeIP(&n).String())).Replace(
			`ip -n SWITCH link add PORT type veth peer name eth1 netns NODE
ip -n SWITCH link set PORT master public up
ip -n NODE addr add ADDR/32 dev eth1
ip -n NODE link set eth1 up
ip -n NODE route add 198.18.0.254 dev eth1
ip -n NODE route replace default via 198.18.0.254 dev eth1
ip netns exec NODE sh -c 'for i in all eth0 eth1; do echo 1 > /proc/sys/net/ipv4/conf/$i/rp_filter; done'`))
	}
	h.serveHetzner(public)
	h.apply(shop)
	h.createPool("--provider", "hetzner", "--url", providerURL+"/v1")
	h.apply(front)
	h.awaitRouted()
	h.visitDuring("requests for a Service", func() {})

	h.skein("delete", "service", "front")
	h.apply(strings.Replace(front, "LoadBalancer", "ClusterIP", 1))
	h.skein("router", "set", "--address", routedAddr)
	h.apply(routedIngress)
	node := h.awaitRouted()
	h.lab.lab("firewall", node, "ufw")
	h.shell(strings.ReplaceAll(`ip netns exec NODE iptables -A ufw-user-input -p tcp -m multiport --dports 7480,7443 -j ACCEPT
ip netns exec NODE iptables -A ufw-user-forward -s 10.64.0.0/12 -j ACCEPT
ip netns exec NODE iptables -A ufw-user-forward -d 10.64.0.0/12 -j ACCEPT`, "NODE", "skein-"+name+"-"+node))
	h.visitDuring("requests for the router behind ufw", func() {})

	node = h.awaitRouted()
	h.visitDuring("the loss of the quorum", func() {
		for other := range h.nodes() {
			if other != node {
				h.lab.lab("stop", other)
			}
		}
	})
	h.shell("ip -n skein-" + name + "-" + node + " addr | grep " + routedAddr + "/32")
}

func TestWebhookMovesAServicesAddress(t *testing.T) {
	h := newHoster(startLab(t, 3))
	var mu sync.Mutex
	var newest uint64
	h.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		var req addressprovider.Request
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil || r.Header.Get("Authorization") != "Bearer "+providerToken || req.Cluster == "" {
			t.Errorf("the webhook got %+v, %v", req, err)
		} else if req.Generation < newest {
			w.WriteHeader(http.StatusConflict)
		} else {
			newest = req.Generation
			h.route(req.Address.String(), req.Node.Address.String())
		}
	}))
	h.apply(shop)
	h.createPool("--provider", "webhook", "--url", providerURL+"/route")
	h.apply(front)
	h.cutPower("the holder")
}

func TestProgramMovesAServicesAddress(t *testing.T) {
	program := filepath.Join(t.TempDir(), "route")
	t.Setenv("SKEIN_ADDRESS_PROGRAM", program)
	h := newHoster(startLab(t, 3))
	h.apply(shop)
	h.createPool("--provider", "program")
	h.apply(front, "--no-wait")
	h.awaitStatus("addresses cannot move while n1 or n2 or n3 is the leader")

	script := fmt.Sprintf("#!/bin/sh -e\ntest \"$ROUTE_TOKEN\" = %s\nnsenter --net=/proc/%d/root/run/netns/%s ip route replace \"$1\" via \"$ROUTE_NODE_ADDRESS\"\n", providerToken, os.Getpid(), h.switchNS)
	if err := os.WriteFile(program, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	h.await(90*time.Second, "the voters to find the program", func() string {
		if out := h.try("status").out; strings.Contains(out, "addresspool") {
			return out
		}
		return ""
	})
	h.cutPower("the holder")
}
