package certificate_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/certificate/acmeclient"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
)

var bothChallenges = []string{acmeclient.HTTP01, acmeclient.TLSALPN01}

func TestCAIsDown(t *testing.T) {
	run(t, func(w *world) {
		w.set(func(c *conditions) { c.down = true })
		w.putSite(shop, ingress.IssuerAuto)
		w.putSite("nas.test", ingress.IssuerAuto)
		w.Sleep(time.Second)
		w.wantState(shop, "Failed", "connection refused", "skein router renew "+shop, "4 of 4 certificate orders")
		w.wantState("nas.test", "Ready")
		w.Sleep(day)
		if w.orders() < 24 || w.orders() > 40 {
			t.Errorf("got %d attempts in a day, want about one an hour", w.orders())
		}
		w.set(func(c *conditions) { c.down = false })
		w.Sleep(time.Hour + time.Minute)
		w.wantState(shop, "Ready")
	})
}

func TestRetryAfter(t *testing.T) {
	run(t, func(w *world) {
		w.set(func(c *conditions) {
			c.refusal = &acmeclient.Error{Type: acmeclient.TypeRateLimited, Detail: "too many\ncertificates", RetryAfter: time.Now().Add(2 * day)}
		})
		w.putSite(shop, ingress.IssuerAuto)
		w.settle()
		w.wantState(shop, "Failed", "too many certificates")
		w.set(func(c *conditions) {
			c.refusal = nil
			c.addresses = []string{"192.0.2.2"}
		})
		w.changeLeader()
		w.renew(shop)
		w.wantState(shop, "Failed", "the CA asked to retry later")
		w.deleteSite(shop)
		w.Sleep(day)
		w.putSite(shop, ingress.IssuerAuto)
		w.Sleep(23 * time.Hour)
		if w.orders() != 1 {
			t.Errorf("got %d attempts before Retry-After, want 1", w.orders())
		}
		w.Sleep(time.Hour)
		w.wantState(shop, "Ready")
	})
}

func TestWeeklyLimit(t *testing.T) {
	run(t, func(w *world) {
		w.putSite(shop, ingress.IssuerAuto)
		w.settle()
		for range 10 {
			w.renew(shop)
			w.changeLeader()
			w.deleteSite(shop)
			w.settle()
			w.putSite(shop, ingress.IssuerAuto)
			w.settle()
		}
		w.wantIssued(4)
		w.wantState(shop, "Postponed")
		if notes := w.cert(shop).Health(time.Now()).Notes; len(notes) != 1 || !strings.Contains(notes[0], "0 of 4 certificate orders") {
			t.Errorf("notes = %q, want one note with the number of remaining orders", notes)
		}
		w.Sleep(ingress.Week)
		w.wantIssued(5)
		w.wantState(shop, "Ready")
	})
}

func TestDomainLimit(t *testing.T) {
	run(t, func(w *world) {
		for i := range 60 {
			w.putSite(fmt.Sprintf("app%d.example.co.uk", i), ingress.IssuerAuto)
		}
		w.Sleep(time.Hour)
		n := w.count(w.issued)
		if n < 45 || n >= 50 {
			t.Errorf("got %d certificates for one domain, want 45 to 49", n)
		}
		w.putSite("app.other.co.uk", ingress.IssuerAuto)
		w.settle()
		w.wantIssued(n + 1)
		w.Sleep(ingress.Week)
		w.wantIssued(61)
	})
}

func TestAccountLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("slow under the race detector")
	}
	run(t, func(w *world) {
		for i := range 310 {
			w.putSite(fmt.Sprintf("example%d.com", i), ingress.IssuerAuto)
		}

		w.Sleep(2 * time.Hour)
		if w.orders() < 250 || w.orders() >= 300 {
			t.Errorf("got %d orders, want 250 to 299", w.orders())
		}
		w.Sleep(2 * time.Hour)
		w.wantIssued(310)
	})
}

func TestFallbackToTLSALPN(t *testing.T) {
	run(t, func(w *world) {
		w.set(func(c *conditions) { c.blocked = []string{acmeclient.HTTP01} })
		w.putSite(shop, ingress.IssuerAuto)
		w.settle()
		w.wantState(shop, "Ready")
		w.renew(shop)
		w.wantIssued(2)
		if w.count(w.failed) != 1 || w.cert(shop).Status.Challenge != nil {
			t.Errorf("got %d failed validations and status %+v, want 1 and no challenge", w.count(w.failed), w.cert(shop).Status)
		}
	})
}

func TestStaleAAAARecord(t *testing.T) {
	run(t, func(w *world) {
		w.set(func(c *conditions) {
			c.blocked = bothChallenges
			c.addresses = []string{nodeAddr, "2001:db8::9"}
		})
		w.putSite(shop, ingress.IssuerAuto)
		w.settle()
		w.wantState(shop, "Failed", "Timeout during connect", "resolves to 2001:db8::9, which is not one of your nodes", "AAAA record")
		if advice := w.cert(shop).Status.Advice; len(advice) != 1 {
			t.Errorf("advice = %q, want only the AAAA record", advice)
		}
		var events string
		for _, row := range w.Store.List(object.KindEvent, "", "") {
			events += leadertest.Decode[corev1.Event](w.World, row).Message + "\n"
		}
		if !strings.Contains(events, "http-01 validation at 2001:db8::9 failed") {
			t.Errorf("the events lack the address that the CA used:\n%s", events)
		}
		for range 10 {
			w.renew(shop)
			w.changeLeader()
		}

		w.wantState(shop, "Failed", "4 validations failed within an hour")
		if w.count(w.failed) != 4 {
			t.Errorf("got %d failed validations, want 4", w.count(w.failed))
		}
	})
}

func TestLookupIsOnlyAdvice(t *testing.T) {
	for name, change := range map[string]func(*conditions){
		"behind NAT":    func(c *conditions) { c.addresses = []string{"203.0.113.9"} },
		"split DNS":     func(c *conditions) { c.addresses = nil },
		"slow resolver": func(c *conditions) { c.dnsHangs = true },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				w.set(change)
				w.putSite(shop, ingress.IssuerAuto)
				w.Sleep(4 * time.Second)
				w.wantState(shop, "Ready")
			})
		})
	}
}

func TestFailingRenewal(t *testing.T) {
	for name, tt := range map[string]struct {
		fix    func(*world)
		within time.Duration
	}{
		"unnoticed":        {func(*world) {}, 7 * time.Hour},
		"user asks":        {func(w *world) { w.renew(shop) }, 0},
		"DNS changes":      {func(w *world) { w.set(func(c *conditions) { c.addresses = []string{nodeAddr} }) }, 6 * time.Minute},
		"settings changed": {func(w *world) { w.putRouter(ingress.ACME{Email: "admin@example.com"}) }, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				w.putSite(shop, ingress.IssuerAuto)
				w.settle()
				w.set(func(c *conditions) {
					c.blocked = bothChallenges
					c.addresses = []string{"203.0.113.9"}
				})
				w.Sleep(61 * day)
				for range 25 { // until four days are left
					w.wantState(shop, "RenewalFailed", "203.0.113.9")
					before := w.count(w.failed)
					w.Sleep(day + time.Minute)
					if w.count(w.failed) == before || w.count(w.failed) > before+10 {
						t.Fatalf("got %d failed validations in a day, want 1 to 10", w.count(w.failed)-before)
					}
				}
				w.Sleep(time.Until(w.cert(shop).Status.NextAttempt.Add(time.Minute)))
				w.set(func(c *conditions) { c.blocked = nil })
				tt.fix(w)
				w.Sleep(tt.within)
				w.wantState(shop, "Ready")
			})
		})
	}
}

func TestRotatingAddresses(t *testing.T) {
	run(t, func(w *world) {
		w.set(func(c *conditions) { c.blocked = bothChallenges })
		w.putSite(shop, ingress.IssuerAuto)
		w.Sleep(3 * day)
		before := w.count(w.failed)
		for i := range 24 * 6 {
			w.set(func(c *conditions) { c.addresses = []string{fmt.Sprint("203.0.113.", i)} })
			w.Sleep(10 * time.Minute)
		}
		if n := w.count(w.failed) - before; n > 16 {
			t.Errorf("got %d failed validations in a day, want at most 16", n)
		}
	})
}

func TestSlowRouters(t *testing.T) {
	run(t, func(w *world) {
		w.set(func(c *conditions) { c.stuckNodes = []string{"n1", "n2"} })
		w.putSite(shop, ingress.IssuerAuto)
		w.Sleep(12 * time.Second)
		w.wantState(shop, "Failed", "port 80 is in use")
		w.set(func(c *conditions) { c.stuckNodes = []string{"n2"} })
		w.settle()
		w.wantState(shop, "Ready")
		if w.count(w.failed) > 0 {
			t.Error("validation started although no router had the challenge")
		}
	})
}

func TestUnusableCertificateIsNotStored(t *testing.T) {
	run(t, func(w *world) {
		w.putSite(shop, ingress.IssuerAuto)
		w.settle()
		first := w.served(shop)
		w.set(func(c *conditions) { c.wrongName = true })
		w.renew(shop)
		w.wantState(shop, "RenewalFailed", "does not cover")
		if !w.served(shop).Equal(first) {
			t.Error("the working certificate was replaced")
		}
	})
}

func TestLeaderDiesWhileOrdering(t *testing.T) {
	for after := 50 * time.Millisecond; after < 3200*time.Millisecond; after += 500 * time.Millisecond {
		t.Run(after.String(), func(t *testing.T) {
			run(t, func(w *world) {
				w.putSite(shop, ingress.IssuerAuto)
				w.Sleep(after)
				if !w.cert(shop).Status.Ordering {
					t.Fatal("no order is in progress")
				}
				w.changeLeader()
				w.Sleep(5 * time.Second)
				w.wantState(shop, "Ready")
				if left, issued := w.cert(shop).OrdersLeft(time.Now()), w.count(w.issued); left != 4-issued {
					t.Errorf("%d orders are left after the CA issued %d certificates, want the two to add up to 4", left, issued)
				}
			})
		})
	}
}

func TestLeadersKeepDying(t *testing.T) {
	run(t, func(w *world) {
		w.putSite(shop, ingress.IssuerAuto)
		for range 20 {
			w.Sleep(2500 * time.Millisecond) // the CA has issued a certificate, but the leader has not stored it
			w.changeLeader()
		}
		w.wantIssued(4)
		w.wantState(shop, "Postponed", "4 certificates were issued")
	})
}
