package certificate_test

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/certificate"
	"github.com/skein-dev/skein/agent/leader/certificate/acmeclient"
	"github.com/skein-dev/skein/agent/leader/certificate/localca"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/network/dnsprovider/dnsprovidertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	day      = 24 * time.Hour
	shop     = "shop.example.com"
	nodeAddr = "192.0.2.1"
)

// conditions configure the behavior of the fake CA, DNS and routers.
type conditions struct {
	down       bool
	refusal    *acmeclient.Error // returned for new orders
	blocked    []string          // challenge types that fail
	lifetime   time.Duration
	window     func(leaf *x509.Certificate) time.Time // start of the renewal window; nil if unsupported
	addresses  []string
	dnsHangs   bool
	stuckNodes []string
	wrongName  bool
	lagging    bool // the second name server does not serve new records
	hidden     bool // the node resolves no name servers
}

// A world runs a Manager against a fake CA. The CA fails the test if the Manager exceeds a rate
// limit of Let's Encrypt. Each step of an order takes a second.
type world struct {
	*leadertest.World
	public bool
	stop   func()

	mu sync.Mutex
	conditions
	calls          int
	issued, failed map[string][]time.Time // by directory and host
	applied        map[string]string      // challenge token that the routers have loaded, by host
	accounts       map[string]bool
	tried          []string // challenge types

	zones map[string]*dnsprovidertest.Fake // all zones of the internet; constant
}

func run(t *testing.T, test func(*world)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{
			public: true, conditions: conditions{lifetime: 90 * day, addresses: []string{nodeAddr}},
			issued: map[string][]time.Time{}, failed: map[string][]time.Time{}, applied: map[string]string{}, accounts: map[string]bool{},
		}
		w.zones = map[string]*dnsprovidertest.Fake{zone: dnsprovidertest.NewFake(zone), otherZone: dnsprovidertest.NewFake(otherZone)}
		w.newCluster(t)
		w.start()
		defer func() { w.stop() }()
		test(w)
	})
}

func (w *world) newCluster(t testing.TB) {
	w.World = leadertest.New(t, "n1")
	for name, ready := range map[string]corev1.ConditionStatus{"n1": "True", "n2": "True", "lost": "Unknown"} {
		w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "uid"}, Status: corev1.NodeStatus{
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}},
			Addresses:  []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: nodeAddr}},
		}})
	}
}

// start starts a new term.
func (w *world) start() {
	ctx, cancel := context.WithCancel(w.Ctx)
	term := controller.NewTerm(w.TermConfig(), slog.New(slog.DiscardHandler))
	var wg sync.WaitGroup
	manager := certificate.New(term, certificate.Config{
		Public: w.public, ACME: w, Lookup: w.lookup, AwaitRouter: w.awaitRouter, DNS: certificate.DNSConfig{Resolver: w, Dial: w.dial, Open: w.open},
	})
	wg.Go(func() { manager.Run(ctx) })
	events := term.Events.Controller()
	wg.Go(func() { events.Queue.Run(ctx, events.Name, nil, events.Reconcile) })
	w.stop = func() { cancel(); wg.Wait() }
}

func (w *world) changeLeader() {
	w.stop()
	w.start()
}

func (w *world) set(change func(*conditions)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change(&w.conditions)
}

func (w *world) get() conditions {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.conditions
}

func (w *world) lookup(ctx context.Context, _ string) (out []netip.Addr, err error) {
	c := w.get()
	if c.dnsHangs {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	for _, a := range c.addresses {
		out = append(out, netip.MustParseAddr(a))
	}
	if len(out) == 0 {
		return nil, &net.DNSError{IsNotFound: true}
	}
	return out, nil
}

func (w *world) awaitRouter(ctx context.Context, node string, index uint64) error {
	if node == "lost" {
		w.T.Error("the leader waits for a node that is not ready")
	}
	if slices.Contains(w.get().stuckNodes, node) {
		<-ctx.Done()
		return errors.New("port 80 is in use")
	}
	time.Sleep(100 * time.Millisecond)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, row := range w.Store.List(object.KindTLSCertificate, "", "") {
		if row.Version == index {
			w.applied[row.Key.Name] = leadertest.Decode[ingress.TLSCertificate](w.World, row).Status.Challenge.Token
		}
	}
	return nil
}

// record adds an event and fails the test if there are more than five within period.
func (w *world) record(events map[string][]time.Time, req *acmeclient.Request, period time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	key := req.Directory + " " + req.Host
	events[key] = append(events[key], time.Now())
	if n := len(events[key]); n > 5 && time.Since(events[key][n-6]) < period && w.lifetime > ingress.Week {
		w.T.Errorf("%s exceeded the CA's limit for %v", key, period)
	}
}

func (w *world) count(events map[string][]time.Time) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, times := range events {
		n += len(times)
	}
	return n
}

// orders returns the number of calls to Order.
func (w *world) orders() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.calls
}

func step(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(time.Second):
		return nil
	}
}

func (w *world) Order(ctx context.Context, req *acmeclient.Request) ([]byte, error) {
	account, _ := x509.MarshalPKIXPublicKey(req.AccountKey.Public())
	w.mu.Lock()
	w.calls++
	w.accounts[string(account)] = true
	c := w.conditions
	w.mu.Unlock()
	if c.down {
		return nil, errors.New("cannot reach the CA: connection refused")
	}
	if err := errors.Join(req.BeforeOrder(ctx), step(ctx)); err != nil {
		return nil, err
	}
	if c.refusal != nil {
		return nil, c.refusal
	}
	token := rand.Text()
	if err := req.BeforeValidate(ctx, token, token+".key"); err != nil {
		return nil, err
	}
	w.mu.Lock()
	answered := w.applied[req.Host] == token
	w.tried = append(w.tried, req.ChallengeType)
	w.mu.Unlock()
	if req.ChallengeType == acmeclient.DNS01 {
		answered = !w.get().lagging && slices.Contains(w.resolveTXT("_acme-challenge."+strings.TrimPrefix(req.Host, "*.")), acmeclient.RecordValue(token+".key"))
	}
	if !answered || slices.Contains(c.blocked, req.ChallengeType) {
		w.record(w.failed, req, time.Hour)
		return nil, &acmeclient.Error{Type: "connection", Detail: "Timeout during connect", Challenge: req.ChallengeType, Address: "2001:db8::9"}
	}
	if err := errors.Join(step(ctx), req.BeforeFinalize(ctx)); err != nil {
		return nil, err
	}
	w.record(w.issued, req, ingress.Week)
	if err := step(ctx); err != nil {
		return nil, err
	}
	name := req.Host
	if c.wrongName {
		name = "other.example.com"
	}
	return issue(name, req, c.lifetime)
}

func issue(name string, req *acmeclient.Request, lifetime time.Duration) ([]byte, error) {
	key, _, err := localca.NewKey()
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{DNSNames: []string{name}, NotBefore: time.Now(), NotAfter: time.Now().Add(lifetime)}
	der, err := x509.CreateCertificate(rand.Reader, template, &x509.Certificate{}, req.Key.Public(), key)
	return (&localca.CA{Certificate: &x509.Certificate{Raw: der}}).PEM(), err
}

func (w *world) RenewalWindow(_ context.Context, _ acmeclient.Server, leaf *x509.Certificate) (start, end time.Time, err error) {
	c := w.get()
	if c.down || c.window == nil {
		return start, end, errors.New("unavailable")
	}
	return c.window(leaf), c.window(leaf).Add(time.Hour), nil
}

func (w *world) putSite(host string, issuer ingress.Issuer) {
	w.putSpec(ingress.SiteSpec{Host: host, Issuer: issuer, Owner: "shop"})
}

func (w *world) putSpec(spec ingress.SiteSpec) {
	w.Put(&ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: spec.Name(), UID: "uid"}, Spec: spec})
}

func (w *world) deleteSite(host string) {
	w.Delete(state.Key{Kind: object.KindSite, Name: ingress.SiteName(host)})
}

func (w *world) putRouter(acme ingress.ACME) {
	w.Put(&ingress.Router{ObjectMeta: metav1.ObjectMeta{Name: ingress.RouterName, UID: "uid"}, Spec: ingress.RouterSpec{ACME: acme}})
}

// settle waits for longer than an attempt takes.
func (w *world) settle() { w.Sleep(30 * time.Second) }

func (w *world) cert(host string) *ingress.TLSCertificate {
	w.T.Helper()
	row := leadertest.MustGet(w.World, state.Key{Kind: object.KindTLSCertificate, Name: ingress.SiteName(host)})
	return leadertest.Decode[ingress.TLSCertificate](w.World, row)
}

// served returns the certificate that nodes serve, and fails the test if clients would reject it.
func (w *world) served(host string) *x509.Certificate {
	w.T.Helper()
	namespace, name, _ := strings.Cut(w.cert(host).Status.Secret, "/")
	row := leadertest.MustGet(w.World, state.Key{Kind: object.KindSecret, Namespace: namespace, Name: name})
	secret, err := object.OpenSecret(row, leadertest.Sealer{})
	if err != nil {
		w.T.Fatal(err)
	}
	leaf, problems := ingress.CheckTLSSecret(secret.Data, []string{host}, time.Now())
	if len(problems) > 0 {
		w.T.Fatalf("certificate for %s has problems at %v: %+v", host, time.Now(), problems)
	}
	return leaf
}

func (w *world) renew(host string) {
	c := w.cert(host)
	c.Annotations = map[string]string{ingress.AnnotationRenew: time.Now().String()}
	w.Put(c)
	w.settle()
	if s := w.cert(host).Status; s.RenewRequest != c.Annotations[ingress.AnnotationRenew] || s.Ordering {
		w.T.Errorf("the request to renew was not completed: %+v", s)
	}
}

// wantState checks the state of a host's certificate. It also checks that the reported problems
// contain all of the words, or that there are no problems if words is empty.
func (w *world) wantState(host, state string, words ...string) {
	w.T.Helper()
	c := w.cert(host)
	problems := strings.Join(c.Health(time.Now()).Problems, "\n")
	missing := slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(problems, word) })
	if got := c.State(time.Now()); got != state || missing || len(words) == 0 && problems != "" {
		w.T.Fatalf("%s is %s with problems %q, want %s with %q", host, got, problems, state, words)
	}
}

func (w *world) wantIssued(n int) {
	w.T.Helper()
	if got := w.count(w.issued); got != n {
		w.T.Fatalf("the CA issued %d certificates, want %d", got, n)
	}
}
