//go:build lab

package labtest

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const storeGateway = `
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge, annotations: {skein.dev/tls: local}}
spec:
  gatewayClassName: skein
  listeners:
  - {name: http, port: 80, protocol: HTTP}
  - {name: https, port: 443, protocol: HTTPS}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: store}
spec:
  parentRefs: [{name: edge}]
  hostnames: [store.test]
  rules:
  - backendRefs: [{name: shop, port: 80, weight: 3}, {name: canary, port: 80, weight: 1}]
  - matches: [{path: {value: /canary}}]
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: /}}}]
    backendRefs: [{name: canary, port: 80}]
`

func TestGateway(t *testing.T) {
	l := startLab(t, 2)
	s := l.startSite()
	// A headless Service can wake its Deployment only through the router.
	l.apply(strings.NewReplacer("shop", "canary", "replicas: 4", "replicas: 1", "type: NodePort", "clusterIP: None").Replace(shop))
	l.apply(storeGateway)
	client := s.client("n1", "n2")
	awaitURLs := func(urls ...string) {
		t.Helper()
		l.await(time.Minute, "the sites to answer", func() string {
			for _, url := range urls {
				if _, err := getBody(client, url); err != nil {
					return fmt.Sprint(url, ": ", err)
				}
			}
			return ""
		})
	}
	wantOutput := func(want string, args ...string) {
		t.Helper()
		if got := l.try(args...); !strings.Contains(strings.Join(strings.Fields(got.out), " "), want) {
			t.Errorf("skein %s: got %+v, want %q", strings.Join(args, " "), got, want)
		}
	}
	awaitURLs("https://store.test/canary", "http://store.test/", "https://shop.test/")

	canary := 0
	for range 100 {
		body, err := getBody(client, "https://store.test/")
		l.check(err)
		if strings.Contains(body, "canary-") {
			canary++
		}
	}
	if canary < 20 || canary > 30 {
		t.Errorf("the canary received %d of 100 requests, want about 25", canary)
	}
	l.skein("status")
	wantOutput("port 80 of service canary (25%)", "explain", "https://store.test/")
	wantOutput("gateway/edge is served at", "explain", "gateway/edge")
	wantOutput("store store.test /canary canary", "top", "httproute")

	l.skein("autoscale", "deploy/canary", "--min", "0", "--idle-timeout", "2s")
	l.await(time.Minute, "the canary to sleep", func() string {
		if table := l.skein("get", "deploy/canary"); !strings.Contains(table, "Sleeping") || len(l.pods("app=canary")) > 0 {
			return table
		}
		return ""
	})
	if _, err := getBody(client, "https://store.test/canary"); err != nil {
		t.Errorf("first request to the sleeping canary: %v", err)
	}
	l.skein("delete", "hpa/canary")

	l.skein("delete", "ingress/shop")

	module, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "sigs.k8s.io/gateway-api").Output()
	l.check(err)
	bundle := filepath.Join(strings.TrimSpace(string(module)), "config/crd/standard")
	l.skein("apply", "-f", bundle)
	wantOutput("httproute/store is served", "explain", "httproute/store")
	awaitURLs("https://store.test/")

	// Deleting the bundle deletes its objects. The built-in definitions then apply again.
	l.skein("delete", "-f", bundle)
	l.await(time.Minute, "the bundle to be deleted", func() string {
		if got := l.try("get", "crds,gateways,httproutes", "-o", "name").out; strings.Contains(got, "/edge") || strings.Contains(got, "/store") {
			return got
		}
		if got := l.try("get", "gatewayclass/skein").out; !strings.Contains(got, "True") {
			return "the default class is missing: " + got
		}
		return ""
	})
	l.apply(storeGateway)
	awaitURLs("https://store.test/")

	// The status lists the port even if another program on the host is using it.
	l.await(10*time.Second, "the lab to publish port 443 without an Ingress", func() string {
		if status := l.do(l.command("skeind", "lab", "status", "--name", name)).out; !strings.Contains(status, ":443") {
			return status
		}
		return ""
	})
}
