//go:build lab

package labtest

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/lab/nameserver"
	"github.com/skein-dev/skein/agent/lab/pebble"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/object/ingress"
)

// The cluster manages example.com, but not example.org. Pebble validates through the name server.
func TestACMEThroughDNS(t *testing.T) {
	l := startLab(t, 3)
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	file := func(content string) string {
		path := filepath.Join(t.TempDir(), "secret")
		must(os.WriteFile(path, []byte(content+"\n"), 0o600))
		return path
	}
	ns, err := nameserver.Start(ctx, name, t.TempDir(), "example.com", "example.org")
	must(err)
	defer ns.Stop()
	ca, err := pebble.Start(ctx, name, t.TempDir(), netip.Addr{})
	must(err)
	defer ca.Stop()
	// challenges omits the marker of a wildcard, which the server returns for names without records.
	challenges := func(name string) ([]string, error) {
		values, err := ns.Query(ctx, name, dnsprovider.TXT)
		return slices.DeleteFunc(values, func(v string) bool { return strings.HasPrefix(v, "skein-cluster=") }), err
	}
	awaitTXT := func(name string, want ...string) {
		t.Helper()
		l.await(time.Minute, "the removal of the challenge", func() string {
			if got, err := challenges(name); err != nil || !slices.Equal(got, want) {
				return fmt.Sprint(got, err)
			}
			return ""
		})
	}
	// visit requests a site at the address that the name server has for lookup.
	visit := func(host, lookup string) {
		t.Helper()
		l.await(time.Minute, "a 200 from "+host, func() string {
			addresses, err := ns.Query(ctx, lookup, dnsprovider.A)
			if err == nil && len(addresses) > 0 {
				if _, err = ca.Get(ctx, addresses[0]+":443", "https://"+host+"/"); err == nil {
					return ""
				}
			}
			return fmt.Sprint(addresses, err)
		})
	}
	certificate := func(name string) (c ingress.TLSCertificate) {
		l.object(&c, "cert/"+name)
		return c
	}
	expose := func(name, host string) []string {
		return []string{"expose", "deploy/web", "--port", "8080", "--name", name, "--host", host}
	}
	l.apply(ca.Router)
	l.skein("router", "set", "--acme-eab-key-id", pebble.BindingKeyID, "--acme-eab-key-file", file(pebble.BindingKey))
	l.skein("run", "web", "--image", "skein/demo:v1", "--port", "8080")

	got := l.try(expose("org", "*.example.org")...)
	t.Log(got.err)
	if got.code != 1 || !strings.Contains(got.err, "hint: skein dns add") {
		t.Errorf("a wildcard without a zone: %+v", got)
	}

	must(ns.Add(ctx, "example.com", `_acme-challenge.apps.example.com. 60 TXT "another client"`))
	l.skein("dns", "add", "example.com", "--provider", "rfc2136", "--endpoint", ns.Addr, "--key-name", nameserver.KeyName, "--token-file", file(ns.Secret))
	start := time.Now()
	got = l.try(expose("apps", "*.apps.example.com")...)
	t.Log(got.out, got.err)
	if got.code != 0 {
		t.Fatalf("expose: %+v", got)
	}
	visit("one.apps.example.com", "one.apps.example.com")
	t.Logf("from the command to the first 200 with a wildcard certificate: %v", time.Since(start).Round(10*time.Millisecond))
	awaitTXT("_acme-challenge.apps.example.com", "another client")

	// The CA cannot connect to these hosts, because they have no addresses.
	must(ns.Add(ctx, "example.org", "_acme-challenge.wiki.example.org. 60 CNAME wiki.challenges.example.com."))
	must(ns.Add(ctx, "example.org", "_acme-challenge.example.org. 60 CNAME org.challenges.example.com."))
	l.skein(expose("wiki", "wiki.example.org")...)
	visit("wiki.example.org", "one.apps.example.com")
	visit("any.example.org", "one.apps.example.com") // after an automatic retry
	awaitTXT("org.challenges.example.com")
	awaitTXT("wiki.challenges.example.com")

	const rotated = "cm90YXRlZC1zZWNyZXQtb2YtdGhlLWtleQ=="
	must(ns.Restart(ctx, rotated))
	l.expectError(1, "rejected the credentials", expose("revoked", "*.revoked.example.com")...)
	for _, args := range [][]string{{"status"}, {"explain", "https://one.revoked.example.com"}} {
		got := l.try(args...)
		t.Log(got.out)
		if !strings.Contains(strings.Join(strings.Fields(got.out), " "), "rejected the credentials") || strings.Contains(got.out, ns.Secret) {
			t.Errorf("skein %v does not report the revoked key: %+v", args, got)
		}
	}
	l.skein("dns", "add", "example.com", "--replace", "--token-file", file(rotated))
	visit("one.revoked.example.com", "one.revoked.example.com")

	// A name server that does not answer keeps the order waiting while the leader loses power.
	const silent, challenge = "example.com. 60 NS silent.example.com.", "_acme-challenge.late.example.com"
	must(ns.Add(ctx, "example.com", silent))
	l.skein(append(expose("late", "*.late.example.com"), "--no-wait")...)
	l.await(time.Minute, "the wait for the name server", func() string {
		if out := l.try("explain", "cert/_.late.example.com").out; !strings.Contains(out, "silent.example.com") {
			return out
		}
		return ""
	})
	if values, err := challenges(challenge); len(values) != 1 {
		t.Fatalf("TXT records = %v, %v; want the challenge", values, err)
	}
	leader, _ := l.leader()
	l.lab("kill", leader)
	must(ns.Remove(ctx, "example.com", silent))
	visit("one.late.example.com", "one.late.example.com")
	awaitTXT(challenge)
	if s := certificate("_.late.example.com").Status; len(s.Orders) != 2 || s.Error != "" {
		t.Errorf("status = %+v, want an order by each leader", s)
	}

	l.skein("router", "set", "--acme-eab-key-id", pebble.BindingKeyID, "--acme-eab-key-file", file(pebble.BindingKey))
	l.skein("router", "set", "--acme-eab-key-id", "")
	var router ingress.Router
	l.object(&router, "router/default")
	if router.Spec.ACME.ExternalAccountBinding != (ingress.AccountBinding{}) {
		t.Errorf("the binding was not removed: %+v", router.Spec.ACME)
	}
}
