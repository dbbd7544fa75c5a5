package providers_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/dnsprovider/dnsprovidertest"
	"github.com/skein-dev/skein/agent/network/dnsprovider/providers"
	"github.com/skein-dev/skein/internal/network/outward"
)

const (
	zone  = "example.com"
	www   = "www." + zone
	token = "c2VjcmV0LXRva2Vu"
)

// A subject is a provider with an empty zone.
type subject struct {
	dnsprovider.Provider
	cfg   dnsprovider.Config // zero for the fake
	alias func(name, target string)
}

func open(t *testing.T, cfg dnsprovider.Config) dnsprovider.Provider {
	t.Helper()
	if cfg.Endpoint == "" {
		t.Fatal("a test must not contact a real provider")
	}
	p, err := providers.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func serve(t *testing.T, typ string, api http.Handler) subject {
	server := httptest.NewServer(api)
	t.Cleanup(server.Close)
	cfg := dnsprovider.Config{Type: typ, Zone: zone, Endpoint: server.URL, Token: token + "\n", Dial: new(net.Dialer).DialContext}
	return subject{Provider: open(t, cfg), cfg: cfg}
}

func (s subject) update(t *testing.T, change dnsprovider.Change) {
	t.Helper()
	if err := s.Update(t.Context(), change); err != nil {
		t.Fatal(err)
	}
}

func (s subject) expect(t *testing.T, name string, want ...dnsprovider.RecordSet) {
	t.Helper()
	got, err := s.Get(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("records of %s (-want +got):\n%s", name, diff)
	}
}

func add(name string, typ dnsprovider.Type, values ...string) dnsprovider.Change {
	return dnsprovider.Change{Name: name, Type: typ, TTL: time.Minute, Add: values}
}

func set(typ dnsprovider.Type, values ...string) dnsprovider.RecordSet {
	return dnsprovider.RecordSet{Type: typ, TTL: time.Minute, Values: values}
}

var contract = map[string]func(*testing.T, subject){
	"add and remove": func(t *testing.T, s subject) {
		s.expect(t, www)
		s.update(t, add(www, dnsprovider.A, "192.0.2.2", "192.0.2.1", "192.0.2.1"))
		change := add(www, dnsprovider.A, "192.0.2.2", "192.0.2.3")
		change.Remove = []string{"192.0.2.1", "192.0.2.9"}
		for range 2 {
			s.update(t, change)
			s.expect(t, www, set(dnsprovider.A, "192.0.2.2", "192.0.2.3"))
		}
		for range 2 {
			s.update(t, dnsprovider.Change{Name: www, Type: dnsprovider.A, Remove: change.Add})
			s.expect(t, www)
		}
	},
	"all types at the apex": func(t *testing.T, s subject) {
		s.update(t, add(zone, dnsprovider.TXT, "b", "a", "c"))
		s.update(t, add(zone, dnsprovider.AAAA, "2001:db8::1"))
		s.update(t, add(zone, dnsprovider.A, "192.0.2.1"))
		s.update(t, dnsprovider.Change{Name: zone, Type: dnsprovider.TXT, Remove: []string{"b"}})
		s.expect(t, zone, set(dnsprovider.A, "192.0.2.1"), set(dnsprovider.AAAA, "2001:db8::1"), set(dnsprovider.TXT, "a", "c"))
		s.expect(t, www)
	},
	"TTL of the whole set": func(t *testing.T, s subject) {
		s.update(t, add(www, dnsprovider.A, "192.0.2.1"))
		for _, ttl := range []time.Duration{2 * time.Minute, 3 * time.Minute} { // a new value, then an existing one
			s.update(t, dnsprovider.Change{Name: www, Type: dnsprovider.A, TTL: ttl, Add: []string{"192.0.2.2"}})
			s.expect(t, www, dnsprovider.RecordSet{Type: dnsprovider.A, TTL: ttl, Values: []string{"192.0.2.1", "192.0.2.2"}})
		}
	},
	"text stays text": func(t *testing.T, s subject) {
		values := []string{`"quoted" \065; (a) é`, strings.Repeat("long ", 100)}
		s.update(t, add("_a."+www, dnsprovider.TXT, values...))
		s.expect(t, "_a."+www, set(dnsprovider.TXT, values...))
		s.update(t, dnsprovider.Change{Name: "_a." + www, Type: dnsprovider.TXT, Remove: values})
		s.expect(t, "_a."+www)
	},
	"wildcards are not expanded": func(t *testing.T, s subject) {
		s.update(t, add("*."+zone, dnsprovider.A, "192.0.2.1"))
		s.expect(t, "*."+zone, set(dnsprovider.A, "192.0.2.1"))
		s.expect(t, www)
		s.expect(t, "*.apps."+zone)
		s.update(t, add(www, dnsprovider.A, "192.0.2.1"))
		s.expect(t, www, set(dnsprovider.A, "192.0.2.1"))
	},
	"aliases are not followed": func(t *testing.T, s subject) {
		s.update(t, add(zone, dnsprovider.A, "192.0.2.1"))
		s.alias(www, zone)
		for _, change := range []dnsprovider.Change{add(www, dnsprovider.A, "192.0.2.2"), add(www, dnsprovider.TXT, "a")} {
			if err := s.Update(t.Context(), change); err == nil || !strings.Contains(err.Error(), "CNAME") {
				t.Errorf("adding %s records next to a CNAME: %v", change.Type, err)
			}
		}
		s.expect(t, www, dnsprovider.RecordSet{Type: dnsprovider.CNAME, TTL: time.Hour, Values: []string{zone}})
	},
	"an alias is replaced on request": func(t *testing.T, s subject) {
		s.alias(www, "example.org")
		change := add(www, dnsprovider.A, "192.0.2.1", "192.0.2.2")
		change.ReplaceAlias = true
		for range 2 {
			s.update(t, change)
			s.expect(t, www, set(dnsprovider.A, "192.0.2.1", "192.0.2.2"))
		}
	},
	"international name": func(t *testing.T, s subject) {
		s.update(t, add("xn--bcher-kva."+zone, dnsprovider.A, "192.0.2.1"))
		s.expect(t, "xn--bcher-kva."+zone, set(dnsprovider.A, "192.0.2.1"))
	},
	"invalid changes": func(t *testing.T, s subject) {
		for _, change := range []dnsprovider.Change{
			add("notexample.com", dnsprovider.A, "192.0.2.1"), add("a/../b."+zone, dnsprovider.A, "192.0.2.1"),
			add("bücher."+zone, dnsprovider.A, "192.0.2.1"), add(www, dnsprovider.A, "2001:db8::1"), add(www, dnsprovider.CNAME, zone),
		} {
			if err := s.Update(t.Context(), change); err == nil {
				t.Errorf("Update(%v) succeeded", change)
			}
		}
		s.expect(t, www)
	},
	"canceled": func(t *testing.T, s subject) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := s.Update(ctx, add(www, dnsprovider.A, "192.0.2.1")); !errors.Is(err, context.Canceled) {
			t.Errorf("Update() = %v", err)
		}
	},
}

// expectError checks that Get and Update fail with want after a change of the settings.
func (s subject) expectError(t *testing.T, want error, change func(*dnsprovider.Config)) {
	t.Helper()
	cfg := s.cfg
	change(&cfg)
	p := open(t, cfg)
	_, getErr := p.Get(t.Context(), cfg.Zone)
	for _, err := range []error{getErr, p.Update(t.Context(), add(cfg.Zone, dnsprovider.A, "192.0.2.1"))} {
		if !errors.Is(err, want) || strings.Contains(err.Error(), strings.TrimSpace(cfg.Token)) {
			t.Errorf("error = %v, want %q without the token", err, want)
		}
	}
}

// expectDelegated checks that the names in a child zone cannot be read, and that others can.
func (s subject) expectDelegated(t *testing.T, child string) {
	t.Helper()
	for _, name := range []string{child, "a." + child, "*." + child, "_acme-challenge.a.b." + child} {
		_, err := s.Get(t.Context(), name)
		if delegated, ok := errors.AsType[*dnsprovider.DelegatedError](err); !ok || delegated.Zone != child {
			t.Errorf("Get(%s) = %v, want a delegation to %s", name, err, child)
		}
	}
	s.expect(t, zone)
	s.expect(t, "a.not"+child)
}

// expectRefused checks that a change of a name fails with an error about only that name.
func (s subject) expectRefused(t *testing.T, name string) {
	t.Helper()
	err := s.Update(t.Context(), add(name, dnsprovider.A, "192.0.2.1"))
	if !errors.Is(err, dnsprovider.ErrRefused) || errors.Is(err, dnsprovider.ErrUnauthorized) {
		t.Errorf("Update(%s) = %v, want ErrRefused", name, err)
	}
}

func testContract(t *testing.T, start func(*testing.T) subject) {
	for name, test := range contract {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, start(t))
		})
	}
	if s := start(t); s.cfg.Type != "" {
		s.expectError(t, dnsprovider.ErrUnauthorized, func(c *dnsprovider.Config) { c.Token = "cmV2b2tlZA==" })
		s.expectError(t, dnsprovider.ErrNoZone, func(c *dnsprovider.Config) { c.Zone = "example.org" })
		s.expectError(t, dnsprovider.ErrNoZone, func(c *dnsprovider.Config) { c.Zone = www })
		s.expectError(t, outward.ErrLocalAddress, func(c *dnsprovider.Config) { c.Dial = nil })
	}
}

func TestFakeContract(t *testing.T) {
	t.Parallel()
	testContract(t, func(*testing.T) subject {
		f := dnsprovidertest.NewFake(zone)
		return subject{Provider: f, alias: func(name, target string) { f.Set(name, dnsprovider.CNAME, time.Hour, target) }}
	})
}

func TestCloudflareContract(t *testing.T) {
	t.Parallel()
	testContract(t, func(t *testing.T) subject {
		mock := dnsprovidertest.NewCloudflare(zone, token)
		s := serve(t, dnsprovider.Cloudflare, mock)
		s.alias = func(name, target string) {
			mock.Add(dnsprovidertest.CloudflareRecord{Name: name, Type: "CNAME", Content: target, TTL: 3600})
		}
		return s
	})
}

func TestHetznerContract(t *testing.T) {
	t.Parallel()
	testContract(t, func(t *testing.T) subject {
		mock := dnsprovidertest.NewHetzner(zone, token)
		s := serve(t, dnsprovider.Hetzner, mock)
		s.alias = func(name, target string) { mock.Add(strings.TrimSuffix(name, "."+zone), "CNAME", target+".") }
		return s
	})
}
