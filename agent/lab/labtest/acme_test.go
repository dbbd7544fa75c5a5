//go:build lab

package labtest

import (
	"crypto/tls"
	"crypto/x509"
	"net/netip"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/lab/pebble"
	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/agent/object/ingress"
)

func TestACMECertificate(t *testing.T) {
	l := startLab(t, 3)
	addresses := map[string]string{}
	for node, n := range l.nodes() {
		addresses[node] = n.Status.Addresses[0].Address
	}
	leader, follower := l.leader()
	ca, err := pebble.Start(t.Context(), name, t.TempDir(), netip.MustParseAddr(addresses[follower]))
	if err != nil {
		t.Fatal(err)
	}
	defer ca.Stop()
	l.apply(ca.Router)
	l.skein("run", "web", "--image", "skein/demo:v1", "--port", "8080")
	awaitSite := func(node string) {
		l.await(time.Minute, "a 200 over TLS from "+node, func() string {
			if _, err := ca.Get(t.Context(), addresses[node]+":443", "https://shop.example.com/"); err != nil {
				return err.Error()
			}
			return ""
		})
	}

	start := time.Now()
	l.skein("expose", "deploy/web", "--port", "8080", "--host", "shop.example.com")
	awaitSite(follower)
	t.Logf("from the command to the first 200 over TLS: %v (goal: 3s)", time.Since(start).Round(10*time.Millisecond))
	for node := range addresses {
		awaitSite(node)
	}
	var first, second, fallback ingress.TLSCertificate
	l.object(&first, "cert/shop.example.com")
	if len(first.Status.Orders) != 1 {
		t.Errorf("status = %+v, want one order", first.Status)
	}

	l.object(&fallback, "cert/_")
	config := &tls.Config{ServerName: "default.invalid", RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM([]byte(fallback.Status.CA))
	conn, err := place.Node(name, "switch").Dial(t.Context(), "tcp", addresses[follower]+":443")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := tls.Client(conn, config).HandshakeContext(t.Context()); err != nil {
		t.Errorf("an unknown name does not get the default certificate: %v", err)
	}

	l.lab("kill", leader)
	l.await(time.Minute, "a new leader", func() string {
		if got := l.try("router", "renew", "shop.example.com"); got.code != 0 {
			return got.err
		}
		return ""
	})
	l.await(time.Minute, "a new certificate", func() string {
		l.object(&second, "cert/shop.example.com")
		if second.Status.Serial == first.Status.Serial {
			return "the serial number is unchanged: " + second.Status.Error
		}
		return ""
	})
	if got := second.OrdersLeft(time.Now()); got != 2 {
		t.Errorf("%d orders are left, want 2", got)
	}
	awaitSite(follower)
}
