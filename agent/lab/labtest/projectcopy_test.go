//go:build lab

package labtest

import (
	"strings"
	"testing"
	"time"
)

func TestProjectCopyIsIsolatedAndExpires(t *testing.T) {
	const file = `
services:
  web:
    image: skein/demo:v1
    volumes: ["./data:/data"]
  client:
    image: skein/demo:v1
`
	l := startLab(t, 3)
	l.turnOnMirrorDefault()

	production := l.writeProjectFiles(map[string]string{"compose.yaml": file, "data/marker": "from production"})
	checkout := l.writeProjectFiles(map[string]string{"compose.yaml": file})
	l.skein("apply", "-f", production, "-p", "shop")
	l.expectRefusal("not a copy", "apply", "-f", production, "-p", "shop", "--ttl", "1s")

	applied := l.skein("apply", "-f", checkout, "-p", "pr", "--data-from", "shop", "--ttl", "1h")
	contains(l, "apply", applied, "persistentvolumeclaim/dir-data copied from shop/dir-data")
	contains(l, "the copy's file", l.skein("exec", "-n", "pr", "deploy/web", "--", "/bin/demo", "cat", "/data/marker"), "from production")
	contains(l, "status", l.try("status").out, "project pr is a copy of shop and expires in")

	reaches := func(from, host string) bool {
		return l.try("exec", "-n", from, "deploy/client", "--", "/bin/demo", "get", "http://"+host+":8080/").code == 0
	}
	if !reaches("pr", "web") || !reaches("shop", "web.shop.svc") {
		t.Fatal("a project cannot reach its own service")
	}

	// Unlike a name, the address cannot fail for a reason other than the isolation.
	source := strings.TrimSpace(l.skein("get", "pods", "-n", "shop", "-l", "app=web", "-o", "jsonpath={.items[0].status.podIP}"))
	if !reaches("shop", source) {
		t.Fatalf("the source cannot reach its own Pod at %q", source)
	}
	if reaches("pr", source) || reaches("pr", "web.shop.svc") {
		t.Error("the copy can reach its source")
	}

	l.skein("apply", "-f", checkout, "-p", "pr", "--prune", "--allow-egress")
	if reaches("pr", source) {
		t.Error("with --allow-egress, the copy can reach its source")
	}

	l.skein("apply", "-f", checkout, "-p", "pr", "--ttl", "20s")
	l.await(3*time.Minute, "the copy to expire", func() string {
		left := l.skein("get", "namespaces", "-o", "name") + l.skein("get", "pv") + l.try("status").out
		if strings.Contains(left, "namespace/pr") || strings.Contains(left, "pr/dir-data") || strings.Contains(left, "is a copy") {
			return left
		}
		return ""
	})
	contains(l, "the source's file", l.skein("exec", "-n", "shop", "deploy/web", "--", "/bin/demo", "cat", "/data/marker"), "from production")
}
