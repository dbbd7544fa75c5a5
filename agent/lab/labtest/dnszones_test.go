//go:build lab

package labtest

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/lab/nameserver"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
)

// A zoneLab is a lab of three nodes whose zone example.com is on a real name server.
type zoneLab struct {
	*lab
	server    *nameserver.Server
	addresses map[string]string // by node
}

const zoneTTL = 5 * time.Second

func startZoneLab(t *testing.T) *zoneLab {
	l := &zoneLab{lab: startLab(t, 3), addresses: map[string]string{}}
	for node, n := range l.nodes() {
		l.addresses[node] = n.Status.Addresses[0].Address
	}
	var err error
	if l.server, err = nameserver.Start(t.Context(), name, t.TempDir(), "example.com"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.server.Stop)
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte(l.server.Secret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	l.show("dns", "add", "example.com", "--provider", "rfc2136", "--endpoint", l.server.Addr, "--key-name", nameserver.KeyName, "--token-file", secret,
		"--ttl", zoneTTL.String(), "--private", "--api-name", "cluster.example.com")
	l.skein("run", "web", "--image", "skein/demo:v1", "--port", "8080")
	return l
}

func (l *zoneLab) expose(hosts string) string {
	l.Helper()
	return l.show("expose", "deploy/web", "--port", "8080", "--host", hosts, "--tls", "local")
}

// awaitRecords waits until a name points at all nodes but one, which may be "".
func (l *zoneLab) awaitRecords(host, except string) {
	l.Helper()
	want := slices.DeleteFunc(slices.Sorted(maps.Values(l.addresses)), func(a string) bool { return a == l.addresses[except] })
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(20 * time.Millisecond) {
		got, err := l.server.Query(l.Context(), host, dnsprovider.A)
		if slices.Equal(got, want) {
			return
		}
		if time.Now().After(end) {
			l.Fatalf("%s has the addresses %v (%v), want %v", host, got, err, want)
		}
	}
}

func TestDeadNodeLeavesDNSZone(t *testing.T) {
	l := startZoneLab(t)
	out := l.expose("shop.example.com,*.apps.example.com,bücher.example.com")
	contains(l.lab, "the output of expose", out, "DNS zone example.com points shop.example.com at "+strings.Join(slices.Sorted(maps.Values(l.addresses)), ", "))
	if strings.Contains(out, "A record") {
		t.Error("expose asks the user to create a record")
	}
	hosts := []string{"shop.example.com", "any.apps.example.com", "xn--bcher-kva.example.com", "cluster.example.com"}
	for _, host := range hosts {
		l.awaitRecords(host, "")
	}
	l.show("dns", "ls")
	contains(l.lab, "the explanation", l.try("explain", "ingress/web").out, "DNS zone example.com points *.apps.example.com at")

	for _, role := range []string{"follower", "leader"} {
		leader, node := l.leader()
		if role == "leader" {
			node = leader
		}
		start := time.Now()
		l.lab.lab("kill", node)
		for _, host := range hosts {
			l.awaitRecords(host, node)
		}
		t.Logf("from the power loss of the %s to its removal from %d names: %v (goal: 5s)", role, len(hosts), time.Since(start).Round(10*time.Millisecond))
		if role == "follower" {
			l.lab.lab("heal")
			start = time.Now()
			l.awaitRecords(hosts[0], "")
			t.Logf("the node returned after %v", time.Since(start).Round(time.Second))
		}
	}
}

func TestDrainWaitsForDNS(t *testing.T) {
	l := startZoneLab(t)
	l.expose("shop.example.com")
	l.awaitRecords("shop.example.com", "")
	_, node := l.leader()
	start := time.Now()
	contains(l.lab, "the output of drain", l.show("node", "drain", node), "waiting one TTL (5s)")
	t.Logf("the drain took %v with a TTL of %v", time.Since(start).Round(10*time.Millisecond), zoneTTL)
	if got, err := l.server.Query(t.Context(), "shop.example.com", dnsprovider.A); len(got) != 2 || slices.Contains(got, l.addresses[node]) {
		t.Errorf("after the drain of %s, the addresses are %v (%v)", node, got, err)
	}
	l.skein("node", "uncordon", node)
	l.awaitRecords("shop.example.com", "")

	l.server.Stop()
	contains(l.lab, "the output of drain", l.show("node", "drain", node), fmt.Sprintf("node %s is still in DNS zone example.com", node))
	contains(l.lab, "the status", l.show("status"), "DNS zone example.com: requests to the provider fail")
}

func TestDNSZoneKeepsRecordsOfOthers(t *testing.T) {
	l := startZoneLab(t)
	const taken = "old.example.com. 60 A 192.0.2.9"
	for _, record := range []string{taken, "cdn.example.com. 60 CNAME cdn.example.net."} {
		if err := l.server.Add(t.Context(), "example.com", record); err != nil {
			t.Fatal(err)
		}
	}
	contains(l.lab, "the output of expose", l.expose("old.example.com,cdn.example.com"), "skein did not create (192.0.2.9)", "CNAME record for cdn.example.net")
	contains(l.lab, "the status", l.show("status"), "old.example.com", "cdn.example.com")
	l.expectError(1, "do not follow this cluster", "dns", "test")
	if err := l.server.Remove(t.Context(), "example.com", taken); err != nil {
		t.Fatal(err)
	}
	l.awaitRecords("old.example.com", "")

	// The node's other address is only published once the zone is no longer private.
	l.skein("annotate", "node", "n1", "dns.skein.dev/public-addresses=192.0.2.1,2001:db8::1")
	contains(l.lab, "the output of set", l.show("dns", "set", "example.com", "--private=false"), "old.example.com points at 192.0.2.1, 2001:db8::1")

	l.show("dns", "rm", "example.com", "--delete-records")
	for _, typ := range []dnsprovider.Type{dnsprovider.A, dnsprovider.AAAA, dnsprovider.TXT} {
		if got, err := l.server.Query(t.Context(), "old.example.com", typ); err != nil || len(got) > 0 {
			t.Errorf("the name still has the %s records %v (%v)", typ, got, err)
		}
	}
	if got, err := l.server.Query(t.Context(), "cdn.example.com", dnsprovider.CNAME); len(got) != 1 {
		t.Errorf("the owner's CNAME record is now %v (%v)", got, err)
	}
}

func TestLiveSiteMovesWithLimitedKey(t *testing.T) {
	l := startZoneLab(t)
	for _, record := range []string{
		"shop.apps.example.com. 3600 A 192.0.2.9", "www.apps.example.com. 3600 CNAME shop.apps.example.com.", "cdn.apps.example.com. 300 CNAME cdn.example.net.",
	} {
		if err := l.server.Add(t.Context(), "example.com", record); err != nil {
			t.Fatal(err)
		}
	}
	l.skein("dns", "set", "example.com", "--api-name", "")

	l.server.Subtree = "apps.example.com"
	if err := l.server.Restart(t.Context(), l.server.Secret); err != nil {
		t.Fatal(err)
	}
	contains(l.lab, "the output of test", l.show("dns", "test"), "the provider accepts the token", "may not write a test record")

	out := l.expose("shop.apps.example.com,www.apps.example.com,cdn.apps.example.com")
	contains(l.lab, "the output of expose", out, "dns takeover example.com --replace shop.apps.example.com")

	out = l.show("dns", "takeover", "example.com", "--replace", "shop.apps.example.com,cdn.apps.example.com")
	contains(l.lab, "the output of takeover", out, "shop.apps.example.com. 3600 A 192.0.2.9", "cdn.apps.example.com. 300 CNAME cdn.example.net.")
	for _, host := range []string{"shop", "www", "cdn"} {
		l.awaitRecords(host+".apps.example.com", "")
	}

	contains(l.lab, "the output of test", l.show("dns", "test"), "a test record was created", "www.apps.example.com points at")
	if status := l.show("status"); strings.Contains(status, "DNS zone") {
		t.Error("the status reports a problem with the zone")
	}
}
