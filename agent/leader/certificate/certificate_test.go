package certificate_test

import (
	"crypto/x509"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

func TestNothingIsCreatedWithoutSites(t *testing.T) {
	run(t, func(w *world) {
		before := len(w.Transactions())
		w.Sleep(day)
		if len(w.Transactions()) != before {
			t.Errorf("got transactions %v, want none", w.Transactions()[before:])
		}
	})
}

func TestLocalCA(t *testing.T) {
	run(t, func(w *world) {
		long := strings.Repeat(strings.Repeat("a", 61)+".", 4) + "test"
		hosts := []string{"nas", "shop.test", "git.internal", "tv.home.arpa", "*.apps.lan", long}
		for _, host := range hosts {
			w.putSite(host, ingress.IssuerAuto)
		}
		w.putSite("plain.test", "")
		w.settle()
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM([]byte(w.cert(route.AnyHost).Status.CA))
		for _, host := range hosts {
			if _, err := w.served(host).Verify(x509.VerifyOptions{Roots: roots, DNSName: strings.Replace(host, "*", "a", 1)}); err != nil {
				t.Errorf("%s: %v", host, err)
			}
		}
		if names := w.served(route.AnyHost).DNSNames; len(names) != 1 || !strings.HasSuffix(names[0], ".invalid") {
			t.Errorf("the default certificate is for %v, want one name under .invalid", names)
		}
		if n := len(w.Store.List(object.KindTLSCertificate, "", "")); n != len(hosts)+1 || w.orders() > 0 {
			t.Errorf("got %d certificates and %d orders, want %d and 0", n, w.orders(), len(hosts)+1)
		}

		old := w.cert("nas").Status
		w.renew("nas")
		if w.cert("nas").Status.Serial == old.Serial {
			t.Error("the certificate was not renewed on request")
		}
		w.Delete(state.Key{Kind: object.KindSecret, Namespace: ingress.SystemNamespace, Name: ingress.CASecret})
		w.settle()
		if w.cert("nas").Status.CA == old.CA || w.cert("nas").Status.CA != w.cert("shop.test").Status.CA {
			t.Error("the certificates were not replaced together with their CA")
		}
	})
}

func TestLabNeverUsesLetsEncrypt(t *testing.T) {
	run(t, func(w *world) {
		w.public = false
		w.changeLeader()
		w.putSite(shop, ingress.IssuerACME)
		w.settle()
		if w.cert(shop).Spec.Issuer != ingress.IssuerLocal {
			t.Errorf("issuer = %s, want local", w.cert(shop).Spec.Issuer)
		}
		w.putRouter(ingress.ACME{Directory: ingress.LetsEncrypt})
		w.settle()
		w.wantState(shop, "RenewalFailed", "a lab cluster never contacts")
		if w.orders() > 0 {
			t.Error("the CA was called, want no calls")
		}
	})
}

func TestPublicWildcard(t *testing.T) {
	run(t, func(w *world) {
		w.putSite("*.example.com", ingress.IssuerAuto)
		w.settle()
		w.renew("*.example.com")
		w.wantState("*.example.com", "Failed", "skein dns add", "your own certificate", "skein.dev/tls: local")
		if w.orders() > 0 {
			t.Error("the CA was called, want no calls")
		}
		w.putSite("*.example.com", ingress.IssuerLocal)
		w.settle()
		w.wantState("*.example.com", "Ready")
	})
}

func TestChangingTheCAReplacesTheCertificate(t *testing.T) {
	run(t, func(w *world) {
		w.putSite(shop, ingress.IssuerAuto)
		w.settle()
		first := w.served(shop)
		w.putRouter(ingress.ACME{Email: "admin@example.com"})
		w.settle()
		w.wantIssued(1)

		w.set(func(c *conditions) { c.down = true })
		w.putRouter(ingress.ACME{Directory: "https://ca.test/dir"})
		w.settle()
		w.wantState(shop, "RenewalFailed", "cannot reach")
		if !w.served(shop).Equal(first) {
			t.Error("the old certificate was dropped before there was a new one")
		}
		w.set(func(c *conditions) { c.down = false })
		w.Sleep(time.Minute)
		if w.cert(shop).Status.Directory != "https://ca.test/dir" {
			t.Errorf("status = %+v, want a certificate from the new CA", w.cert(shop).Status)
		}
		w.putSite(shop, ingress.IssuerLocal)
		w.settle()
		if w.cert(shop).Status.CA == "" {
			t.Error("the certificate is not from the local CA")
		}
	})
}

func TestStagingReplacesNoValidCertificate(t *testing.T) {
	run(t, func(w *world) {
		const debugged = "new.example.com"
		staging := ingress.ACME{Directory: "https://acme-staging-v02.api.letsencrypt.org/directory"}
		w.putSite(shop, ingress.IssuerAuto)
		w.settle()
		first := w.served(shop)
		wantKept := func(when string) {
			t.Helper()
			if !w.served(shop).Equal(first) {
				t.Fatalf("%s: the valid certificate was replaced", when)
			}
		}
		w.putRouter(staging)
		w.putSite(debugged, ingress.IssuerAuto)
		w.Sleep(day)
		w.changeLeader()
		w.wantState(shop, "Ready")
		w.wantIssued(2)
		if notes := w.cert(debugged).Health(time.Now()).Notes; len(notes) != 1 || !strings.Contains(notes[0], "do not trust") {
			t.Errorf("notes = %q, want one about the staging certificate", notes)
		}
		w.putRouter(ingress.ACME{})
		w.settle()
		wantKept("after switching back")
		w.wantIssued(3)
		if w.cert(debugged).Status.Directory != ingress.LetsEncrypt {
			t.Error("the staging certificate was not replaced")
		}

		w.putRouter(staging)
		w.Sleep(70 * day)
		wantKept("after the renewal time")
		w.wantState(shop, "RenewalFailed", "staging CA issued a certificate", "--acme-directory")
		w.putRouter(ingress.ACME{})
		w.settle()
		w.wantState(shop, "Ready")
		if w.served(shop).Equal(first) {
			t.Error("the certificate was not renewed after switching back")
		}
	})
}

func TestUnusedCertificateIsKeptUntilItExpires(t *testing.T) {
	run(t, func(w *world) {
		for range 10 {
			w.putSite(shop, ingress.IssuerAuto)
			w.settle()
			w.wantState(shop, "Ready")
			w.deleteSite(shop)
			w.settle()
		}
		w.Sleep(89 * day)
		w.wantState(shop, "Unused")
		w.wantIssued(1)
		w.Sleep(3 * day)
		certs, secrets := w.Store.List(object.KindTLSCertificate, "", ""), w.Store.List(object.KindSecret, "", "")
		if len(certs) != 0 || len(secrets) != 2 {
			t.Errorf("got %d certificates and %d Secrets, want only the keys of the CA and the account", len(certs), len(secrets))
		}
	})
}

func TestRestoreOrdersNothing(t *testing.T) {
	run(t, func(w *world) {
		hosts := []string{shop, "*.apps.test", strings.Repeat(strings.Repeat("a", 61)+".", 4) + "test", route.AnyHost}
		serials := map[string]string{}
		for _, host := range hosts {
			w.putSite(host, ingress.IssuerAuto)
			w.settle()
			serials[host] = w.cert(host).Status.Serial
		}
		w.stop()
		old := w.Store
		w.newCluster(w.T)
		w.start()
		for _, row := range append(old.List(object.KindNamespace, "", ""), old.List(object.KindSecret, "", "")...) {
			plain, err := object.OpenRow(row, leadertest.Sealer{})
			if err != nil {
				t.Fatal(err)
			}
			if saved, err := manifest.FromSnapshot(plain); saved == nil {
				t.Fatalf("%s cannot be restored: %v", row.Key, err)
			}
			obj, _ := object.DecodeAny(row)
			w.Put(obj)
		}
		w.Sleep(day) // restoring volumes can take a long time
		w.wantState(shop, "Unused")
		for _, host := range hosts {
			w.putSite(host, ingress.IssuerAuto)
			w.settle()
			w.wantState(host, "Ready")
			if w.cert(host).Status.Serial != serials[host] {
				t.Errorf("%s has a new certificate, want the restored one", host)
			}
		}
		w.wantIssued(1)
		w.renew(shop)
		if len(w.accounts) != 1 {
			t.Errorf("got %d accounts, want 1", len(w.accounts))
		}
	})
}

func TestRenewalTime(t *testing.T) {
	run(t, func(w *world) {
		w.putSite(shop, ingress.IssuerAuto)
		w.Sleep(56 * day)
		w.wantIssued(1)
		w.Sleep(5 * day)
		w.wantIssued(2)

		revoked := w.served(shop)
		w.set(func(c *conditions) {
			c.window = func(leaf *x509.Certificate) time.Time {
				if leaf.Equal(revoked) {
					return leaf.NotBefore
				}
				return leaf.NotAfter // a renewal this late would leave no time for retries
			}
		})
		w.Sleep(7 * time.Hour)
		w.wantIssued(3)
		w.Sleep(74 * day)
		w.wantIssued(3)
		w.Sleep(2 * day)
		w.wantIssued(4)
	})
}

func TestShortLivedCertificates(t *testing.T) {
	run(t, func(w *world) {
		w.set(func(c *conditions) { c.lifetime = day })
		w.putSite(shop, ingress.IssuerAuto)
		for range 21 * 24 {
			w.Sleep(time.Hour)
			w.served(shop)
		}
	})
}

func TestDueWithoutLeader(t *testing.T) {
	run(t, func(w *world) {
		w.putSite(shop, ingress.IssuerAuto)
		w.settle()
		w.stop()
		w.Sleep(70 * day)
		w.served(shop)
		w.wantState(shop, "Renewing", "only the leader")
		w.start()
		w.settle()
		w.wantState(shop, "Ready")
		w.wantIssued(2)
	})
}

func TestTenYears(t *testing.T) {
	run(t, func(w *world) {
		hosts := []string{shop, "nas.internal", route.AnyHost}
		for _, host := range hosts {
			w.putSite(host, ingress.IssuerAuto)
		}
		w.settle()
		ca := w.cert(route.AnyHost).Status.CA
		years := 10
		if testing.Short() {
			years = 1
		}
		expiry := map[string]time.Time{}
		pass := func(d time.Duration) {
			w.Sleep(d)
			for _, host := range hosts {
				// If the new certificate was issued after the old one expired, the host had no
				// valid certificate at some point between two checks.
				leaf := w.served(host)
				if last, ok := expiry[host]; ok && leaf.NotBefore.Add(time.Hour).After(last) {
					t.Fatalf("%s expired on %v and was replaced on %v", host, last, leaf.NotBefore)
				}
				expiry[host] = leaf.NotAfter
			}
		}
		random := rand.New(rand.NewPCG(1, 2))
		upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
		for end := time.Now().AddDate(years, 0, 0); time.Now().Before(end); {
			switch random.IntN(5) {
			case 0:
				w.set(func(c *conditions) { c.down = true })
			case 1:
				w.set(func(c *conditions) { c.blocked = bothChallenges })
			case 2:
				w.stop()
				pass(upTo(7 * day))
				w.start()
			case 3:
				w.set(func(c *conditions) {
					c.window = func(leaf *x509.Certificate) time.Time { return leaf.NotAfter.Add(-30 * day) }
				})
			}
			pass(upTo(21 * day))
			w.set(func(c *conditions) {
				c.down = false
				c.blocked = nil
				c.window = nil
			})
			w.changeLeader()
			pass(2*day + upTo(20*day))
		}
		if n := w.count(w.issued); n > 7*years+1 || w.cert(route.AnyHost).Status.CA != ca {
			t.Errorf("got %d certificates in %d years, or the local CA changed", n, years)
		}
	})
}
