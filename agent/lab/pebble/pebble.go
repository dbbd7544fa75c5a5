// Package pebble runs an ACME CA and a DNS server inside a lab, for tests and benchmarks. The CA is
// Pebble, the test server of Let's Encrypt, in the version that go.mod requires.
package pebble

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/miekg/dns"

	"github.com/skein-dev/skein/agent/lab/nameserver"
	"github.com/skein-dev/skein/agent/lab/place"
)

// The servers listen on the address of the lab's switch.
const (
	switchIP       = "10.213.0.254"
	acmeAddr       = switchIP + ":14000"
	managementAddr = switchIP + ":15000"
	resolverAddr   = switchIP + ":5353"
	maxAliases     = 8
	startTimeout   = 30 * time.Second
)

// The credentials for external account binding that the CA accepts. It does not require them.
const (
	BindingKeyID = "customer"
	BindingKey   = "bGFiLWtleS1mb3ItZXh0ZXJuYWwtYWNjb3VudC1iaW5kaW5n"
)

// A CA is a running Pebble with its DNS server.
type CA struct {
	// Router is the manifest of a Router that orders certificates from the CA.
	Router string

	place place.Place
	roots *x509.CertPool
	stops []func()
}

// Start builds Pebble in dir and starts it in the namespace of a lab's switch. All names resolve to
// target. If target is the zero value, Pebble uses the server of package nameserver instead. The
// working directory must be inside this module. The caller must call Stop.
func Start(ctx context.Context, lab, dir string, target netip.Addr) (*CA, error) {
	c := &CA{place: place.Node(lab, "switch"), roots: x509.NewCertPool()}
	if err := c.start(ctx, dir, target); err != nil {
		c.Stop()
		return nil, fmt.Errorf("start pebble: %w", err)
	}
	return c, nil
}

// Roots returns the certificates that a visitor must trust.
func (c *CA) Roots() *x509.CertPool { return c.roots }

// Stop stops the servers.
func (c *CA) Stop() {
	for _, stop := range c.stops {
		stop()
	}
}

func (c *CA) start(ctx context.Context, dir string, target netip.Addr) error {
	program := filepath.Join(dir, "pebble")
	if out, err := exec.CommandContext(ctx, "go", "build", "-o", program, "github.com/letsencrypt/pebble/v2/cmd/pebble").CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	if err := c.place.Do(func() error { return c.serveDNS(target) }); err != nil {
		return err
	}
	cert, key, err := selfSigned()
	if err != nil {
		return err
	}
	config, err := json.Marshal(map[string]any{"pebble": map[string]any{
		"listenAddress": acmeAddr, "managementListenAddress": managementAddr, "certificate": "tls.pem", "privateKey": "tls.pem",
		"httpPort": 80, "tlsPort": 443, "keyAlgorithm": "ecdsa", "retryAfter": map[string]int{"authz": 3, "order": 5},
		"externalAccountMACKeys": map[string]string{BindingKeyID: BindingKey},
	}})
	if err = errors.Join(err,
		os.WriteFile(filepath.Join(dir, "config.json"), config, 0o600),
		os.WriteFile(filepath.Join(dir, "tls.pem"), append(key, cert...), 0o600),
	); err != nil {
		return err
	}
	cmd := exec.Command(program, "-config", "config.json", "-dnsserver", resolverAddr)
	cmd.Dir = dir
	cmd.Env = []string{"PEBBLE_VA_NOSLEEP=1"}
	if err := c.place.Do(cmd.Start); err != nil {
		return err
	}
	c.stops = append(c.stops, func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}) // Pebble has no graceful shutdown
	c.Router = fmt.Sprintf("{apiVersion: skein.dev/v1, kind: Router, metadata: {name: default}, spec: {acme: {directory: %q, caBundle: %q}}}",
		"https://"+acmeAddr+"/dir", cert)
	c.roots.AppendCertsFromPEM(cert)
	for end := time.Now().Add(startTimeout); ; time.Sleep(50 * time.Millisecond) {
		root, err := c.Get(ctx, managementAddr, "https://"+managementAddr+"/roots/0")
		if err == nil || time.Now().After(end) {
			c.roots.AppendCertsFromPEM(root)
			return err
		}
	}
}

// serveDNS starts the DNS servers. It must run in the switch's namespace. Pebble sends its queries
// over TCP. The agents send theirs through the switch to the name servers in the host's
// resolv.conf, so serveDNS assigns those addresses to the switch.
func (c *CA) serveDNS(target netip.Addr) error {
	l, err := net.Listen("tcp4", resolverAddr)
	if err != nil {
		return err
	}
	c.stops = append(c.stops, func() { l.Close() })
	if !target.IsValid() {
		go func() { _ = dns.ActivateAndServe(l, nil, dns.HandlerFunc(c.recurse)) }() // fails once l is closed
		return nil
	}
	go func() { _ = dns.ActivateAndServe(l, nil, Resolver(target)) }() // fails once l is closed

	resolvers, err := nameserver.ClaimResolvers()
	if err != nil {
		return err
	}
	for _, addr := range resolvers {
		conn, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(addr))
		if err != nil {
			return err
		}
		c.stops = append(c.stops, func() { _ = conn.Close() })
		go func() { _ = dns.ActivateAndServe(nil, conn, Resolver(target)) }() // fails once conn is closed
	}
	return nil
}

// recurse answers a query from the lab's name server. It follows CNAME records from one zone to
// another, which an authoritative server does not.
func (c *CA) recurse(w dns.ResponseWriter, query *dns.Msg) {
	reply := new(dns.Msg).SetRcode(query, dns.RcodeServerFailure)
	defer func() { _ = w.WriteMsg(reply) }() // the client reports a missing answer
	conn, err := c.place.Dial(context.Background(), "tcp", nameserver.Addr)
	if err != nil {
		return
	}
	defer conn.Close()
	for q := query.Question[0]; len(reply.Answer) < maxAliases; {
		answer, _, err := new(dns.Client).ExchangeWithConn(new(dns.Msg).SetQuestion(q.Name, q.Qtype), &dns.Conn{Conn: conn})
		if err != nil {
			return
		}
		reply.Answer = append(reply.Answer, answer.Answer...)
		if n := len(answer.Answer); n > 0 {
			if alias, ok := answer.Answer[n-1].(*dns.CNAME); ok {
				q.Name = alias.Target
				continue
			}
		}
		reply.Rcode = answer.Rcode
		return
	}
}

// Resolver returns a DNS handler that resolves every name to one IPv4 address.
func Resolver(target netip.Addr) dns.Handler {
	return dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		reply := new(dns.Msg).SetReply(query)
		if q := query.Question[0]; q.Qtype == dns.TypeA {
			reply.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: target.AsSlice()}}
		}
		_ = w.WriteMsg(reply) // the client reports a missing answer
	})
}

// Get requests url from addr over a new connection from the switch, trusting only this CA. It fails
// unless the status is 200.
func (c *CA) Get(ctx context.Context, addr, url string) ([]byte, error) {
	client := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: c.roots},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return c.place.Dial(ctx, network, addr)
		},
	}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s: %s", url, resp.Status)
	}
	return io.ReadAll(resp.Body)
}

// selfSigned returns a PEM certificate and key for Pebble's own endpoints.
func selfSigned() (cert, key []byte, err error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{IPAddresses: []net.IP{net.ParseIP(switchIP)}, NotAfter: time.Now().Add(24 * time.Hour)}
	template.Subject.CommonName = "pebble"
	cert, certErr := x509.CreateCertificate(rand.Reader, template, template, public, private)
	key, keyErr := x509.MarshalPKCS8PrivateKey(private)
	cert = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	return cert, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), errors.Join(certErr, keyErr)
}
