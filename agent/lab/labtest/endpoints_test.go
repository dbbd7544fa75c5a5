//go:build lab

package labtest

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

const (
	selectorlessService = `{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {type: NodePort, ports: [{name: http, port: 80, targetPort: 5432}]}}`
	manualEndpoints     = `{apiVersion: v1, kind: Endpoints, metadata: {name: db}, subsets: [{addresses: [{ip: 10.213.0.240}, {ip: 10.213.0.241}], ports: [{name: http, port: 5432}]}]}`
)

// serveExternal starts an HTTP server on addr outside the cluster. The server responds like a demo
// Pod, but with addr in place of the Pod's name.
func (l *lab) serveExternal(ns place.Place, addr string) {
	l.Helper()
	listener, err := ns.Listen(addr + ":5432")
	if err != nil {
		l.Fatal(err)
	}
	server := &http.Server{ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"Pod": %q}`, addr)
	})}
	l.Cleanup(func() { _ = server.Close() })
	go func() { _ = server.Serve(listener) }()
}

func TestServiceWithoutSelectorReachesExternalHosts(t *testing.T) {
	l := startLab(t, 3)
	out := l.client("10.213.0.240")
	if text, err := exec.Command("ip", "-n", "skein-"+name+"-client", "addr", "add", "10.213.0.241/24", "dev", "eth0").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	l.serveExternal(out, "10.213.0.240")
	l.serveExternal(out, "10.213.0.241")
	l.apply(shop)
	l.apply(selectorlessService)
	contains(l, "describe svc/db", l.skein("describe", "svc/db"), "the Service has no selector and no endpoints")
	contains(l, "status", l.skein("status"), "service default/db: the Service has no selector and no endpoints")
	for addr, wantErr := range map[string]string{"10.213.0.2": "node n", "127.0.0.1": "is a loopback address", "10.96.0.1": "is in the Service range"} {
		if r := l.tryApply(strings.Replace(manualEndpoints, "10.213.0.240", addr, 1)); r.code == 0 || !strings.Contains(r.err, wantErr) {
			t.Errorf("apply Endpoints with address %s: got %+v, want an error with %q", addr, r, wantErr)
		}
	}
	l.apply(manualEndpoints)
	vip, port := l.service("db")
	pods := l.pods("app=shop")
	awaitBackends := func(addr string, want ...string) {
		t.Helper()
		for where, p := range map[string]place.Place{"n1": l.onHost("n1"), "n2": l.onHost("n2"), "n3": l.onHost("n3"), "a Pod": l.inPod(&pods[0]), "another": l.inPod(&pods[1])} {
			l.await(5*time.Second, fmt.Sprint(addr, " from ", where, " to reach ", want), func() string {
				seen := map[string]bool{}
				for range 20 {
					got, err := getPodName(p, addr)
					if err != nil {
						return err.Error()
					}
					seen[got] = true
				}
				for _, backend := range want {
					if !seen[backend] || len(seen) != len(want) {
						return fmt.Sprint(seen)
					}
				}
				return ""
			})
		}
	}
	awaitBackends(vip+":80", "10.213.0.240", "10.213.0.241")
	awaitBackends(fmt.Sprintf("10.213.0.3:%d", port), "10.213.0.240", "10.213.0.241")

	l.apply(strings.Replace(strings.Replace(manualEndpoints, "{ip: 10.213.0.240}, ", "", 1), "ports:", "notReadyAddresses: [{ip: 10.213.0.240}], ports:", 1))
	awaitBackends(vip+":80", "10.213.0.241")

	l.apply(`{apiVersion: v1, kind: Service, metadata: {name: all}, spec: {clusterIP: None}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: all-1, labels: {kubernetes.io/service-name: all}}
addressType: IPv4
endpoints: [{addresses: [10.213.0.240]}, {addresses: [10.213.0.241], hostname: second}]`)
	for name, want := range map[string]int{"all.default.svc.cluster.local": 2, "second.all.default.svc.cluster.local": 1} {
		l.await(5*time.Second, name, func() string {
			if got, err := l.inPod(&pods[0]).Resolver().LookupHost(t.Context(), name); err != nil || len(got) != want {
				return fmt.Sprint(got, err)
			}
			return ""
		})
	}
	l.skein("delete", "endpoints/db", "endpointslice/all-1")
	l.await(5*time.Second, "the Service to have no endpoints", func() string {
		if got, err := getPodName(l.inPod(&pods[0]), vip+":80"); err == nil {
			return got + " responds"
		}
		return ""
	})
}
