//go:build kernel

package providers_test

import (
	"errors"
	"testing"

	"github.com/skein-dev/skein/agent/lab/nameserver"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
)

func startKnot(t *testing.T) (subject, func(record string)) {
	server, err := nameserver.StartLocal(t.Context(), t.TempDir(), zone)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Stop)
	addRecord := func(record string) {
		if err := server.Add(t.Context(), zone, record); err != nil {
			t.Fatal(err)
		}
	}
	cfg := server.Config(zone)
	return subject{open(t, cfg), cfg, func(name, target string) { addRecord(name + ". 3600 CNAME " + target + ".") }}, addRecord
}

func TestRFC2136Contract(t *testing.T) {
	t.Parallel()
	testContract(t, func(t *testing.T) subject {
		s, _ := startKnot(t)
		return s
	})
}

func TestRFC2136(t *testing.T) {
	t.Parallel()
	s, addRecord := startKnot(t)
	s.expectError(t, dnsprovider.ErrUnauthorized, func(c *dnsprovider.Config) { c.KeyName = "other" })
	s.expectError(t, dnsprovider.ErrUnauthorized, func(c *dnsprovider.Config) { c.KeyAlgorithm = "hmac-sha512" })

	s.alias("*."+zone, "example.org")
	s.expect(t, www)
	s.update(t, add(www, dnsprovider.TXT, "a"))
	s.expect(t, www, set(dnsprovider.TXT, "a"))

	addRecord("sub." + zone + ". 60 NS ns.example.org.")
	s.expectDelegated(t, "sub."+zone)

	s.alias("cdn."+zone, "a.sub."+zone)
	if sets, err := s.Get(t.Context(), "cdn."+zone); err != nil || len(sets) != 1 {
		t.Errorf("Get() of an alias for a delegated name = %v, %v", sets, err)
	}
}

func TestRFC2136ChildZoneOnSameServer(t *testing.T) {
	t.Parallel()
	const child = "sub." + zone
	server, err := nameserver.StartLocal(t.Context(), t.TempDir(), zone, child)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Stop)

	if err := server.Add(t.Context(), child, "a."+child+". 60 CNAME "+zone+"."); err != nil {
		t.Fatal(err)
	}
	subject{Provider: open(t, server.Config(zone))}.expectDelegated(t, child)

	inChild := subject{Provider: open(t, server.Config(child))}
	inChild.update(t, add("b."+child, dnsprovider.A, "192.0.2.1"))
	inChild.expect(t, "b."+child, set(dnsprovider.A, "192.0.2.1"))
}

func TestRFC2136LimitedKey(t *testing.T) {
	t.Parallel()
	const allowed = "shop.apps." + zone
	server, err := nameserver.StartLocal(t.Context(), t.TempDir(), zone)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Stop)
	s := subject{Provider: open(t, server.Config(zone))}

	server.Subtree = "apps." + zone
	if err := server.Restart(t.Context(), server.Secret); err != nil {
		t.Fatal(err)
	}
	s.expectRefused(t, www)
	s.expect(t, www)
	s.update(t, add(allowed, dnsprovider.A, "192.0.2.1"))
	s.expect(t, allowed, set(dnsprovider.A, "192.0.2.1"))

	server.ReadOnly = true
	if err := server.Restart(t.Context(), server.Secret); err != nil {
		t.Fatal(err)
	}
	if err := s.Update(t.Context(), add(allowed, dnsprovider.A, "192.0.2.2")); !errors.Is(err, dnsprovider.ErrUnauthorized) {
		t.Errorf("Update() with a key that may update no name = %v, want ErrUnauthorized", err)
	}
}
