package acmetest

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/lab/pebble"
	"github.com/skein-dev/skein/agent/leader/certificate"
	"github.com/skein-dev/skein/agent/leader/certificate/acmeclient"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/router"
)

const host = "shop.test"

func listen(t *testing.T) (net.Listener, int) {
	t.Helper()
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l, l.Addr().(*net.TCPAddr).Port
}

// A cluster is a leader with one node. Pebble validates challenges against the node's router.
type cluster struct {
	*leadertest.World
	router  *router.Server
	tlsAddr string
	roots   *x509.CertPool
	server  acmeclient.Server
}

// The CA's only external account. The key needs padding and differs between the base64 alphabets.
const (
	keyID   = "customer"
	hmacKey = "-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_-_8"
)

// start starts a cluster that requests a certificate for host. If httpOpen or tlsOpen is false,
// Pebble reaches an unrelated web server on that port instead of the router.
func start(t *testing.T, httpOpen, tlsOpen, requireBinding bool) *cluster {
	c := &cluster{World: leadertest.New(t, "n1"), router: router.New(router.Config{}), roots: x509.NewCertPool()}
	t.Cleanup(func() { c.router.Close() })
	plain, httpPort := listen(t)
	secure, tlsPort := listen(t)
	c.tlsAddr = secure.Addr().String()
	go c.router.Serve(plain, "")
	go c.router.ServeTLS(secure, "")
	other, otherPort := listen(t)
	go http.Serve(other, http.NotFoundHandler())
	if !httpOpen {
		httpPort = otherPort
	}
	if !tlsOpen {
		tlsPort = otherPort
	}

	resolver, _ := listen(t)
	go dns.ActivateAndServe(resolver, nil, pebble.Resolver(netip.MustParseAddr("127.0.0.1")))
	logger := log.New(io.Discard, "", 0)
	store := db.NewMemoryStore()
	authority := ca.New(logger, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {}})
	validator := va.New(logger, httpPort, tlsPort, true, resolver.Addr().String(), store)
	frontend := wfe.New(logger, store, validator, authority, []string{"ca.test"}, true, requireBinding, 1, 5)
	if err := store.AddExternalAccountKeyByID(keyID, hmacKey); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewTLSServer(frontend.Handler())
	t.Cleanup(server.Close)
	c.roots.AddCert(authority.GetRootCert(0).Cert)
	c.server = acmeclient.Server{
		Directory: server.URL + wfe.DirectoryPath + "?" + rand.Text(), // acmez caches directories by URL
		CABundle:  string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})),
	}

	meta := func(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Name: name, UID: "uid"} }
	c.Put(&corev1.Node{ObjectMeta: meta("n1"), Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: "Ready", Status: "True"}}}})
	c.Put(&ingress.Router{ObjectMeta: meta(ingress.RouterName), Spec: ingress.RouterSpec{
		ACME: ingress.ACME{Directory: c.server.Directory, CABundle: c.server.CABundle, Email: "admin@shop.test"},
	}})
	c.Put(&ingress.Site{ObjectMeta: meta(host), Spec: ingress.SiteSpec{Host: host, Issuer: ingress.IssuerACME}})
	manager := certificate.New(controller.NewTerm(c.TermConfig(), slog.New(slog.DiscardHandler)), certificate.Config{
		AwaitRouter: func(context.Context, string, uint64) error { return c.configureRouter() },
	})
	var wg sync.WaitGroup
	wg.Go(func() { manager.Run(t.Context()) })
	t.Cleanup(wg.Wait)
	return c
}

var certificateKey = state.Key{Kind: object.KindTLSCertificate, Name: host}

// configureRouter applies the certificate and challenge to the router, as the node's agent would.
func (c *cluster) configureRouter() error {
	cert := leadertest.Decode[ingress.TLSCertificate](c.World, leadertest.MustGet(c.World, certificateKey))
	update := &router.Update{Reset: true, Hosts: map[string]*router.Host{host: {Certificate: cert.Status.Secret}}}
	if ch := cert.Status.Challenge; ch != nil {
		update.Challenges = map[string]*router.Challenge{host: {Token: ch.Token, KeyAuthorization: ch.KeyAuthorization}}
	}
	if namespace, name, ok := strings.Cut(cert.Status.Secret, "/"); ok {
		row := leadertest.MustGet(c.World, state.Key{Kind: object.KindSecret, Namespace: namespace, Name: name})
		secret, err := object.OpenSecret(row, leadertest.Sealer{})
		if err != nil {
			return err
		}
		update.Secrets = map[string]*router.Secret{cert.Status.Secret: {Data: secret.Data}}
	}
	return c.router.Apply(update)
}

// await waits for an error, or for a certificate other than the one with the given serial number.
func (c *cluster) await(serial string) *ingress.TLSCertificate {
	c.T.Helper()
	return c.awaitStatus(func(s *ingress.TLSCertificateStatus) bool { return s.Serial != serial || s.Error != "" })
}

func (c *cluster) awaitStatus(done func(*ingress.TLSCertificateStatus) bool) *ingress.TLSCertificate {
	c.T.Helper()
	watch := c.Store.Changed(state.Selector{Kind: object.KindTLSCertificate})
	defer watch.Close()
	for {
		if row, ok := c.Store.Get(certificateKey); ok {
			if cert := leadertest.Decode[ingress.TLSCertificate](c.World, row); done(&cert.Status) {
				return cert
			}
		}
		select {
		case <-watch.C():
		case <-time.After(time.Minute):
			c.T.Fatal("the order made no progress for a minute")
		}
	}
}

// handshake returns the router's certificate after verifying it against Pebble's root.
func (c *cluster) handshake() *x509.Certificate {
	c.T.Helper()
	if err := c.configureRouter(); err != nil {
		c.T.Fatal(err)
	}
	conn, err := tls.Dial("tcp", c.tlsAddr, &tls.Config{ServerName: host, RootCAs: c.roots})
	if err != nil {
		c.T.Fatal(err)
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0]
}

func TestPebble(t *testing.T) {
	t.Setenv("PEBBLE_VA_NOSLEEP", "1")
	for challenge, httpOpen := range map[string]bool{acmeclient.HTTP01: true, acmeclient.TLSALPN01: false} {
		t.Run(challenge, func(t *testing.T) {
			t.Parallel()
			c := start(t, httpOpen, !httpOpen, false)
			cert := c.await("")
			if cert.Status.Error != "" || cert.Status.ChallengeType != challenge {
				t.Fatalf("status = %+v, want no error and this subtest's challenge type", cert.Status)
			}
			first := c.handshake()
			start, end, err := acmeclient.Client{}.RenewalWindow(t.Context(), c.server, first)
			if err != nil || !start.After(first.NotBefore) || !end.Before(first.NotAfter) {
				t.Errorf("RenewalWindow() = %v to %v, %v; want a window within the certificate's validity", start, end, err)
			}

			cert.Annotations = map[string]string{ingress.AnnotationRenew: "now"}
			c.Put(cert)
			cert = c.await(cert.Status.Serial)
			if cert.Status.Error != "" || c.handshake().Equal(first) {
				t.Errorf("the certificate was not renewed: %+v", cert.Status)
			}
		})
	}
	t.Run("external account binding", func(t *testing.T) {
		t.Parallel()
		c := start(t, true, true, true)
		awaitError := func(want string) {
			t.Helper()
			c.awaitStatus(func(s *ingress.TLSCertificateStatus) bool { return strings.Contains(s.Error, want) })
		}
		putKey := func(key string) {
			meta := metav1.ObjectMeta{Namespace: ingress.SystemNamespace, Name: "eab", UID: "uid"}
			secret, err := object.SealSecret(&corev1.Secret{ObjectMeta: meta, Data: map[string][]byte{ingress.KeyHMAC: []byte(key)}}, nil, leadertest.Sealer{})
			if err != nil {
				t.Fatal(err)
			}
			c.Put(secret)
		}
		awaitError("--acme-eab-key-id")
		settings := leadertest.Decode[ingress.Router](c.World, leadertest.MustGet(c.World, state.Key{Kind: object.KindRouter, Name: ingress.RouterName}))
		settings.Spec.ACME.ExternalAccountBinding = ingress.AccountBinding{KeyID: keyID, SecretName: "eab"}
		c.Put(settings)
		awaitError("skein-system/eab of the external account binding does not exist")
		putKey("not base64!")
		awaitError("in base64")
		wrong := strings.Repeat("A", len(hmacKey))
		putKey(wrong)
		awaitError("the CA reports")
		putKey(strings.NewReplacer("-", "+", "_", "/").Replace(hmacKey) + "=\n")
		cert := c.awaitStatus(func(s *ingress.TLSCertificateStatus) bool { return s.Serial != "" })
		first := c.handshake()

		putKey(wrong) // like a key that the CA accepts only once
		cert.Annotations = map[string]string{ingress.AnnotationRenew: "now"}
		c.Put(cert)
		cert = c.await(cert.Status.Serial)
		if cert.Status.Error != "" || c.handshake().Equal(first) {
			t.Errorf("the certificate was not renewed: %+v", cert.Status)
		}
	})
	t.Run("unreachable", func(t *testing.T) {
		t.Parallel()
		got := start(t, false, false, false).await("").Status.Error
		for _, want := range []string{"http-01 validation failed", "404", "tls-alpn-01 validation failed"} {
			if !strings.Contains(got, want) {
				t.Errorf("error = %q, want it to contain %q", got, want)
			}
		}
	})
}
