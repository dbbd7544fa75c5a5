package certificate_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/certificate/acmeclient"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/object/ingress"
)

const (
	zone      = "example.com"
	otherZone = "example.org"
	wildcard  = "*.apps.example.com"
	challenge = "_acme-challenge.apps.example.com"
	goodToken = "good"
)

func (w *world) values(name string, t dnsprovider.Type) []string {
	return slices.Concat(w.zones[zone].Values(name, t), w.zones[otherZone].Values(name, t))
}

// resolveTXT looks up a name as the CA does.
func (w *world) resolveTXT(name string) []string {
	if target := w.values(name, dnsprovider.CNAME); len(target) > 0 {
		return w.resolveTXT(target[0])
	}
	return w.values(name, dnsprovider.TXT)
}

func (w *world) LookupCNAME(_ context.Context, name string) (string, error) {
	if target := w.values(strings.TrimSuffix(name, "."), dnsprovider.CNAME); len(target) > 0 {
		return target[0] + ".", nil
	}
	return "", &net.DNSError{IsNotFound: true}
}

func (w *world) LookupNS(context.Context, string) ([]*net.NS, error) {
	if w.get().hidden {
		return nil, &net.DNSError{IsNotFound: true}
	}
	return []*net.NS{{Host: "ns1.test."}, {Host: "ns2.test."}}, nil
}

func (w *world) LookupNetIP(_ context.Context, _, name string) ([]netip.Addr, error) {
	return []netip.Addr{netip.MustParseAddr("2001:db8::53"), netip.MustParseAddr("198.51.100." + name[2:3])}, nil
}

// dial connects to a name server. The node has no IPv6, and the first server truncates its answers
// over UDP.
func (w *world) dial(_ context.Context, network, address string) (net.Conn, error) {
	if strings.HasPrefix(address, "[") {
		return nil, errors.New("network is unreachable")
	}
	client, server := net.Pipe()
	go func() {
		conn := &dns.Conn{Conn: server}
		defer conn.Close()
		query, err := conn.ReadMsg()
		if err != nil {
			return
		}
		reply := new(dns.Msg).SetReply(query)
		name := query.Question[0].Name
		first := address == "198.51.100.1:53"
		reply.Truncated = first && network == "udp"
		if !reply.Truncated && (first || !w.get().lagging) {
			for _, value := range w.values(strings.TrimSuffix(name, "."), dnsprovider.TXT) {
				reply.Answer = append(reply.Answer, &dns.TXT{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeTXT, Class: dns.ClassINET}, Txt: []string{value}})
			}
		}
		conn.WriteMsg(reply)
	}()
	return client, nil
}

func (w *world) open(cfg dnsprovider.Config) (dnsprovider.Provider, error) {
	if cfg.Token != goodToken {
		return nil, dnsprovider.ErrUnauthorized
	}
	return w.zones[cfg.Zone], nil
}

func (w *world) putZone(name, token string, namespaces ...string) {
	secret, err := object.SealSecret(&corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: ingress.SystemNamespace, Name: name, UID: "uid"}, Data: map[string][]byte{zones.KeyToken: []byte(token)},
	}, nil, leadertest.Sealer{})
	if err != nil {
		w.T.Fatal(err)
	}
	w.Put(secret)
	w.Put(&dnszone.DNSZone{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: "uid"}, Spec: dnszone.Spec{Provider: dnsprovider.Hetzner, Secret: name, Namespaces: namespaces},
	})
}

// wantTried checks the challenges that the CA has validated since the last call.
func (w *world) wantTried(want ...string) {
	w.T.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Equal(w.tried, want) {
		w.T.Errorf("the CA validated %v, want %v", w.tried, want)
	}
	w.tried = nil
}

func (w *world) wantTXT(name string, want ...string) {
	w.T.Helper()
	if got := w.values(name, dnsprovider.TXT); !slices.Equal(got, want) {
		w.T.Errorf("%s has the TXT records %q, want %q", name, got, want)
	}
}

func TestWildcardThroughZone(t *testing.T) {
	run(t, func(w *world) {
		w.zones[zone].Set(challenge, dnsprovider.TXT, time.Minute, "another client")
		w.putSite(wildcard, ingress.IssuerAuto)
		w.putSite("apps."+zone, ingress.IssuerLocal)
		w.settle()
		w.wantState(wildcard, "Failed", "skein dns add")

		w.putZone(zone, goodToken, "shop")
		w.putSite("apps."+zone, ingress.IssuerAuto) // has the same challenge name
		w.settle()
		w.wantState(wildcard, "Ready")
		w.wantTried(acmeclient.DNS01, acmeclient.DNS01)
		w.wantTXT(challenge, "another client")

		calls := w.zones[zone].Calls()
		w.Sleep(30 * day)
		if w.zones[zone].Calls() != calls {
			t.Error("the provider is called between orders")
		}
		w.Sleep(70 * day)
		w.served(wildcard)
		w.wantIssued(4)
		w.wantTXT(challenge, "another client")
	})
}

func TestZoneDoesNotReorderCertificates(t *testing.T) {
	run(t, func(w *world) {
		w.putSite(shop, ingress.IssuerAuto)
		w.settle()
		w.putZone(zone, goodToken, "*")
		w.Sleep(day)
		w.wantIssued(1)
		w.renew(shop)
		w.wantTried(acmeclient.HTTP01, acmeclient.HTTP01)

		w.set(func(c *conditions) { c.blocked = []string{acmeclient.HTTP01, acmeclient.TLSALPN01} })
		w.renew(shop)
		w.renew(shop)
		w.wantState(shop, "Ready")
		w.wantTried(acmeclient.HTTP01, acmeclient.DNS01, acmeclient.DNS01)
	})
}

func TestZoneChangeDoesNotAbortOrder(t *testing.T) {
	run(t, func(w *world) {
		w.putSite(shop, ingress.IssuerAuto)
		w.Sleep(2500 * time.Millisecond)
		w.putZone(zone, goodToken, "*")
		w.settle()
		if w.orders() != 1 {
			t.Errorf("%d orders, want 1", w.orders())
		}
	})
}

func TestRevokedToken(t *testing.T) {
	run(t, func(w *world) {
		w.putZone(zone, "revoked", "shop")
		w.putSite(wildcard, ingress.IssuerAuto)
		w.putSite(shop, ingress.IssuerAuto)
		w.Sleep(3 * time.Hour)
		w.wantState(wildcard, "Failed", "rejected the credentials", "skein dns test example.com")
		w.wantState(shop, "Ready")
		if w.orders() != 1 {
			t.Errorf("%d orders, want only the one with HTTP validation", w.orders())
		}
		w.putZone(zone, goodToken, "shop")
		w.settle()
		w.wantState(wildcard, "Ready")
	})
}

func TestProviderOutage(t *testing.T) {
	run(t, func(w *world) {
		w.putZone(zone, goodToken, "shop")
		w.zones[zone].Fail(&dnsprovider.RateLimitError{RetryAfter: 10 * time.Minute})
		w.putSite(wildcard, ingress.IssuerAuto)
		w.Sleep(10*time.Minute - time.Second)
		if w.zones[zone].Calls() != 1 {
			t.Errorf("%d calls during the rate limit, want 1", w.zones[zone].Calls())
		}
		w.zones[zone].Fail(&net.OpError{Op: "dial", Err: errors.New("secret.internal refused")})
		w.Sleep(time.Hour)
		w.wantState(wildcard, "Failed", "the provider cannot be reached")
		if text := w.cert(wildcard).Status.Error; w.zones[zone].Calls() > 12 || strings.Contains(text, "secret.internal") {
			t.Errorf("%d calls with the error %q, want few calls and no address", w.zones[zone].Calls(), text)
		}
		w.zones[zone].Fail(nil)
		w.Sleep(time.Hour)
		w.wantState(wildcard, "Ready")
	})
}

func TestDelegatedChallenge(t *testing.T) {
	run(t, func(w *world) {
		const host, target = "*.example.org", "org.challenges.example.com"
		w.putZone(zone, goodToken, "shop")
		w.putSite(host, ingress.IssuerAuto)
		w.settle()
		w.wantState(host, "Failed", `add the zone of example.org with "skein dns add"`)

		w.zones[otherZone].Set("_acme-challenge.example.org", dnsprovider.CNAME, time.Minute, challenge)
		w.zones[zone].Set(challenge, dnsprovider.CNAME, time.Minute, "_acme-challenge.example.org")
		w.Sleep(time.Minute)
		w.wantState(host, "Failed", "loop")

		w.zones[zone].Set(challenge, dnsprovider.CNAME, time.Minute, target)
		w.Sleep(5 * time.Minute)
		w.wantState(host, "Ready")
		if changes := w.zones[zone].Changes(); len(changes) != 2 || changes[0].Name != target || w.zones[otherZone].Calls() > 0 {
			t.Errorf("changes = %v, want one addition and removal at %s", changes, target)
		}
	})
}

func TestChallengesStayInAllowedZones(t *testing.T) {
	run(t, func(w *world) {
		w.putZone(zone, goodToken, "shop")
		w.putZone(otherZone, goodToken, "rival")
		w.zones[otherZone].Set("_acme-challenge.example.org", dnsprovider.CNAME, time.Minute, challenge)
		for _, host := range []string{wildcard, "*.example.org", shop} {
			w.putSpec(ingress.SiteSpec{Host: host, Issuer: ingress.IssuerAuto, Owner: "rival"})
		}
		w.settle()
		w.wantState(wildcard, "Failed", "namespace rival may not use zone example.com")
		w.wantState("*.example.org", "Failed", "is an alias of", "may not use zone example.com")
		w.wantTried(acmeclient.HTTP01)
		if w.zones[zone].Calls() > 0 {
			t.Error("the zone's provider was called")
		}
	})
}

func TestGatewayPortsDoNotBypassHostOwnership(t *testing.T) {
	run(t, func(w *world) {
		w.putZone(zone, goodToken, "*")
		w.putSpec(ingress.SiteSpec{Host: shop, Secret: "shop/tls", Owner: "shop"})
		for _, host := range []string{"*." + zone, wildcard} {
			w.putSpec(ingress.SiteSpec{Host: host, Scope: "8443", Issuer: ingress.IssuerAuto, Owner: "rival"})
		}
		w.settle()
		w.wantState("*."+zone, "Failed", "another namespace owns")
		w.wantState(wildcard, "Ready")
	})
}

func TestWaitsForAllNameServers(t *testing.T) {
	run(t, func(w *world) {
		w.putZone(zone, goodToken, "shop")
		w.set(func(c *conditions) { c.lagging = true })
		w.putSite(wildcard, ingress.IssuerAuto)
		w.Sleep(time.Minute)
		w.wantTried()
		if notes := strings.Join(w.cert(wildcard).Health(time.Now()).Notes, ""); !strings.Contains(notes, challenge+" to appear at ns2.test") {
			t.Errorf("notes = %q, want the name server that is awaited", notes)
		}
		w.set(func(c *conditions) { c.lagging = false })
		w.settle()
		w.wantState(wildcard, "Ready")

		w.set(func(c *conditions) { c.lagging = true })
		w.Sleep(62 * day)
		w.wantState(wildcard, "RenewalFailed", "dns-01 validation", "did not see the record at ns2.test")
	})
}

func TestSplitHorizon(t *testing.T) {
	run(t, func(w *world) {
		w.putZone(zone, goodToken, "shop")
		w.set(func(c *conditions) { c.hidden = true })
		w.putSite(wildcard, ingress.IssuerAuto)
		w.Sleep(3 * time.Minute)
		w.wantState(wildcard, "Ready")
	})
}

func TestLeaderChangeDuringDNSChallenge(t *testing.T) {
	for at := 500 * time.Millisecond; at < 9*time.Second; at += time.Second {
		for _, deleted := range []bool{false, true} {
			t.Run(at.String(), func(t *testing.T) {
				run(t, func(w *world) {
					w.putZone(zone, goodToken, "shop")
					w.putSite(wildcard, ingress.IssuerAuto)
					w.Sleep(at)
					w.stop()
					if deleted {
						w.deleteSite(wildcard)
					}
					w.start()
					w.settle()
					w.wantTXT(challenge)
					if !deleted {
						w.served(wildcard)
					}
					if s := w.cert(wildcard).Status; len(s.Records) > 0 || s.Waiting != "" {
						t.Errorf("status = %+v, want no challenge", s)
					}
				})
			})
		}
	}
}

func TestFailedRemovalIsRetried(t *testing.T) {
	run(t, func(w *world) {
		w.putZone(zone, goodToken, "shop")
		w.zones[zone].SetHook(func(_ context.Context, _ string, change *dnsprovider.Change) error {
			if change != nil && len(change.Remove) > 0 {
				return errors.New("internal error")
			}
			return nil
		})
		w.putSite(wildcard, ingress.IssuerAuto)
		w.Sleep(time.Hour)
		w.wantState(wildcard, "Ready")
		notes := strings.Join(w.cert(wildcard).Health(time.Now()).Notes, "")
		if calls := w.zones[zone].Calls(); !strings.Contains(notes, "has not been removed yet") || calls > 10 {
			t.Errorf("notes = %q after %d calls, want the record and few calls", notes, calls)
		}
		w.zones[zone].Fail(nil)
		w.Sleep(time.Hour)
		w.wantTXT(challenge)
	})
}

func TestFailedDNSValidationIsRetriedOnceEarly(t *testing.T) {
	run(t, func(w *world) {
		w.putZone(zone, goodToken, "shop")
		w.set(func(c *conditions) { c.blocked = []string{acmeclient.DNS01} })
		w.putSite(wildcard, ingress.IssuerAuto)
		w.Sleep(time.Minute)
		w.wantTried(acmeclient.DNS01)

		w.settle()
		w.wantTried(acmeclient.DNS01)

		w.Sleep(59 * time.Minute)
		w.wantTried()

		w.set(func(c *conditions) { c.blocked = nil })
		w.Sleep(2 * time.Minute)
		w.wantState(wildcard, "Ready")
	})
}

func TestEarlyRetryFollowsProviderOutage(t *testing.T) {
	run(t, func(w *world) {
		w.putZone(zone, goodToken, "shop")
		w.zones[zone].Fail(errors.New("status 503"))
		w.set(func(c *conditions) { c.blocked = []string{acmeclient.DNS01} })
		w.putSite(wildcard, ingress.IssuerAuto)
		w.settle()

		w.zones[zone].Fail(nil)
		w.Sleep(5 * time.Minute)
		w.wantTried(acmeclient.DNS01, acmeclient.DNS01)
	})
}

func TestEarlyRetryOfRenewalUsesDNS(t *testing.T) {
	run(t, func(w *world) {
		w.putSite(shop, ingress.IssuerAuto)
		w.settle()
		w.putZone(zone, goodToken, "shop")
		w.wantTried(acmeclient.HTTP01)

		w.set(func(c *conditions) { c.blocked = []string{acmeclient.HTTP01, acmeclient.DNS01, acmeclient.TLSALPN01} })
		w.renew(shop)
		w.wantTried(acmeclient.HTTP01, acmeclient.DNS01, acmeclient.TLSALPN01)

		w.set(func(c *conditions) { c.blocked = []string{acmeclient.HTTP01, acmeclient.TLSALPN01} })
		w.Sleep(90 * time.Second)
		w.wantTried(acmeclient.DNS01)
		w.wantIssued(2)
	})
}

func TestRefusedChallengeName(t *testing.T) {
	run(t, func(w *world) {
		w.putZone(zone, goodToken, "shop")
		w.zones[zone].SetHook(func(_ context.Context, _ string, change *dnsprovider.Change) error {
			if change != nil {
				return dnsprovider.ErrRefused
			}
			return nil
		})
		w.putSite(wildcard, ingress.IssuerAuto)
		w.putSite(shop, ingress.IssuerAuto)
		w.Sleep(10 * time.Minute)

		w.wantState(wildcard, "Failed", "allow the zone's token to change that name")
		w.wantState(shop, "Ready")
		if records := w.cert(shop).Status.Records; len(records) > 0 {
			t.Errorf("the status lists %v, which was never added", records)
		}
	})
}

func TestChallengeInChildZone(t *testing.T) {
	run(t, func(w *world) {
		const child = "apps." + zone
		w.putZone(zone, goodToken, "shop")
		w.zones[zone].SetHook(func(_ context.Context, name string, _ *dnsprovider.Change) error {
			if strings.HasSuffix(name, "."+child) {
				return &dnsprovider.DelegatedError{Zone: child}
			}
			return nil
		})
		w.putSite(wildcard, ingress.IssuerAuto)
		w.settle()
		w.wantState(wildcard, "Failed", "is delegated to zone "+child)
		w.wantTried()

		w.zones[zone].Set(challenge, dnsprovider.CNAME, time.Minute, "challenges."+zone) // as the child zone would answer
		w.Sleep(2 * time.Minute)
		w.wantState(wildcard, "Ready")
	})
}

func TestPublicAddressOfNodeGetsNoAdvice(t *testing.T) {
	run(t, func(w *world) {
		const public = "203.0.113.1"
		w.EditNode("n1", func(n *corev1.Node) { n.Annotations = map[string]string{zones.AnnotationPublicAddresses: public} })
		w.set(func(c *conditions) {
			c.addresses = []string{public}
			c.down = true
		})
		w.putSite(shop, ingress.IssuerAuto)
		w.settle()

		if s := w.cert(shop).Status; len(s.Addresses) != 1 || len(s.Advice) > 0 {
			t.Errorf("the addresses %v get the advice %q", s.Addresses, s.Advice)
		}
	})
}
