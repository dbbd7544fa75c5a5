// Package certificate obtains and renews the router's default certificate and a certificate for
// each Site that requests one. Certificates come from an ACME CA or from the cluster's own CA.
//
// The Secrets in the system namespace are the source of truth for certificates, so a restored
// cluster does not order new ones. A TLSCertificate describes its Secret and carries the pending
// challenge to the nodes. It also records orders and failures, so that a new leader observes the
// same rate limits.
package certificate

import (
	"context"
	"crypto/x509"
	"net/netip"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/publicsuffix"

	"github.com/skein-dev/skein/agent/leader/certificate/acmeclient"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/network/dnsprovider/providers"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/outward"
	"github.com/skein-dev/skein/internal/network/route"
)

// An ACME client talks to CAs. It is implemented by acmeclient.Client.
type ACME interface {
	Order(ctx context.Context, req *acmeclient.Request) (chain []byte, err error)
	RenewalWindow(ctx context.Context, server acmeclient.Server, leaf *x509.Certificate) (start, end time.Time, err error)
}

// Config holds a Manager's external dependencies.
type Config struct {
	// Public makes Let's Encrypt the default CA. Otherwise, as in labs and tests, the default is the
	// local CA, and Let's Encrypt is never contacted even if the Router names it.
	Public bool
	ACME   ACME // defaults to acmeclient.Client
	// Lookup returns a name's IPv4 and IPv6 addresses. If nil, statuses contain no advice about DNS
	// records.
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
	// AwaitRouter returns once a node's router has applied the log up to index. If nil, no node can
	// answer challenges.
	AwaitRouter func(ctx context.Context, node string, index uint64) error
	DNS         DNSConfig
}

const (
	// maxOrders limits the number of concurrent orders. The cluster-wide rate limits leave a margin
	// for this many orders in progress.
	maxOrders = 4
	// scanInterval is the minimum time between two scans of all Sites.
	scanInterval = 20 * time.Millisecond
)

// A Manager maintains the certificates for one term. Each host has its own worker, so that a slow
// order delays no other host.
type Manager struct {
	*controller.Term
	cfg     Config
	slots   chan struct{} // semaphore, held during requests to a CA
	workers map[string]*worker
	sites   map[state.Key]siteRequest

	decodedMu sync.Mutex
	decoded   map[*state.Row]*ingress.TLSCertificate // cache for the certificates method
}

// A siteRequest caches the fields of a Site that concern its certificate.
type siteRequest struct {
	version uint64
	host    string
	issuer  ingress.Issuer
	owner   string
	scoped  bool
}

// A target describes the certificate that a host should have. The zero value means none.
type target struct {
	issuer ingress.Issuer // IssuerACME or IssuerLocal
	// The remaining fields are set only for IssuerACME.
	server  acmeclient.Server
	email   string
	address string // the router's pool address
	binding ingress.AccountBinding
	access  access
}

// access describes the credentials that an order may use. A change triggers a new attempt after a
// failure, but does not abort an order.
type access struct {
	namespace string // whose DNS zones may be used; empty for none
	zones     string // changes with those zones and their tokens; empty if there are none
	hmacKey   uint64 // version of the binding's Secret
}

// New returns a Manager.
func New(t *controller.Term, cfg Config) *Manager {
	if cfg.ACME == nil {
		cfg.ACME = acmeclient.Client{}
	}
	if cfg.DNS.Dial == nil {
		cfg.DNS.Dial = outward.Dial
	}
	if cfg.DNS.Open == nil {
		cfg.DNS.Open = providers.New
	}
	return &Manager{Term: t, cfg: cfg, slots: make(chan struct{}, maxOrders), workers: map[string]*worker{}}
}

// Run maintains certificates until ctx is canceled.
func (m *Manager) Run(ctx context.Context) error {
	watch := m.Store.Changed(
		state.Selector{Kind: object.KindSite}, state.Selector{Kind: object.KindRouter}, state.Selector{Kind: object.KindTLSCertificate},
		state.Selector{Kind: object.KindSecret, Namespace: ingress.SystemNamespace}, state.Selector{Kind: dnszone.KindName},
	)
	defer watch.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		if err := m.scan(ctx, &wg); err != nil {
			m.Log.Error("cannot determine the required certificates", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		}
		if !sleep(ctx, scanInterval) {
			return nil
		}
	}
}

// scan starts and stops workers, and wakes those whose inputs have changed.
func (m *Manager) scan(ctx context.Context, wg *sync.WaitGroup) error {
	targets, err := m.targets()
	if err != nil {
		return err
	}
	m.addUnused(targets)
	for host, w := range m.workers {
		if _, ok := targets[host]; !ok {
			w.stop()
			delete(m.workers, host)
		}
	}
	ca := m.version(secretKey(ingress.CASecret))
	for host, t := range targets {
		in := inputs{t, m.version(certificateKey(host)), m.version(secretKey(ingress.CertificateSecret(host))), ca}
		if w := m.workers[host]; w != nil {
			w.setInputs(in)
			continue
		}
		workerCtx, stop := context.WithCancel(ctx)
		w := newWorker(m, host, in, stop)
		m.workers[host] = w
		wg.Go(func() { w.run(workerCtx) })
	}
	return nil
}

// targets returns the certificates that Sites request, by host.
func (m *Manager) targets() (map[string]target, error) {
	// Read the Router last. A restore writes the Router before the Ingresses. If a new Site were
	// combined with outdated Router settings, it would get its certificate from the wrong CA.
	rows := m.Store.List(object.KindSite, "", "")
	var settings ingress.RouterSpec
	if row, ok := m.Store.Get(state.Key{Kind: object.KindRouter, Name: ingress.RouterName}); ok {
		router, err := object.Decode[ingress.Router](row)
		if err != nil {
			return nil, err
		}
		settings = router.Spec
	}
	if settings.ACME.Directory == "" && m.cfg.Public {
		settings.ACME.Directory = ingress.LetsEncrypt
	}
	targets := map[string]target{}
	sites := make(map[state.Key]siteRequest, len(rows))
	for _, row := range rows {
		site := m.sites[row.Key]
		if site.version != row.Version {
			s, err := object.Decode[ingress.Site](row)
			if err != nil {
				m.Log.Error("invalid Site", "name", row.Key.Name, "err", err)
				continue
			}
			site = siteRequest{row.Version, s.Spec.Host, s.Spec.Issuer, s.Spec.Owner, s.Spec.Scope != ""}
		}

		sites[row.Key] = site
		if site.issuer != "" {
			targets[site.host] = targetFor(site, &settings)
		}
	}
	m.addAccess(targets, sites)
	m.sites = sites
	if len(rows) > 0 {
		targets[route.AnyHost] = target{issuer: ingress.IssuerLocal}
	}
	return targets, nil
}

func targetFor(site siteRequest, settings *ingress.RouterSpec) target {
	ca := settings.ACME
	if ca.Directory == "" || ca.Directory == string(ingress.IssuerLocal) ||
		site.issuer == ingress.IssuerLocal || site.issuer == ingress.IssuerAuto && isPrivate(site.host) {
		return target{issuer: ingress.IssuerLocal}
	}
	return target{
		issuer: ingress.IssuerACME, server: acmeclient.Server{Directory: ca.Directory, CABundle: ca.CABundle},
		email: ca.Email, address: settings.Address, binding: ca.ExternalAccountBinding,
	}
}

// isPrivate reports whether host is outside the public top-level domains. No public CA issues
// certificates for such a host.
func isPrivate(host string) bool {
	suffix, icann := publicsuffix.PublicSuffix(host)
	return !icann && !strings.Contains(suffix, ".") || !strings.Contains(host, ".") || strings.HasSuffix(host, ".arpa")
}

// addUnused adds an empty target for each host that has no target but still has a TLSCertificate or
// a Secret.
func (m *Manager) addUnused(targets map[string]target) {
	for _, row := range m.Store.List(object.KindTLSCertificate, "", "") {
		host := row.Key.Name
		if host == ingress.SiteName(route.AnyHost) {
			host = route.AnyHost
		} else if domain, ok := strings.CutPrefix(host, "_."); ok {
			host = "*." + domain
		}
		if _, ok := targets[host]; !ok {
			targets[host] = target{}
		}
	}
	known := map[string]bool{ingress.CASecret: true, ingress.AccountSecret: true}
	for host := range targets {
		known[ingress.CertificateSecret(host)] = true
	}
	for _, row := range m.Store.List(object.KindSecret, ingress.SystemNamespace, "") {
		if known[row.Key.Name] || !ingress.IsKeySecret(row.Key.Namespace, row.Key.Name) {
			continue
		}
		if data, err := m.open(row); err == nil && ingress.CertificateSecret(string(data[keyHost])) == row.Key.Name {
			targets[string(data[keyHost])] = target{}
		}
	}
}

func (m *Manager) version(key state.Key) uint64 {
	if row, ok := m.Store.Get(key); ok {
		return row.Version
	}
	return 0
}

func certificateKey(host string) state.Key {
	return state.Key{Kind: object.KindTLSCertificate, Name: ingress.SiteName(host)}
}

// sleep waits for d and reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
