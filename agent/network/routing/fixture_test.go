package routing

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"maps"
	"math/big"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/network/routing/routingtest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/signals/notify"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/router"
	"github.com/skein-dev/skein/runtime/router/process"
)

// A fixture is one node with a fake router, data plane and voter. It must be used in a synctest
// bubble. Its methods return once the node is idle.
type fixture struct {
	*testing.T
	store   *state.Store
	file    string
	key     []byte
	process *routingtest.Process
	routing *Routing
	stop    func() // stops the agent

	mu        sync.Mutex
	endpoints map[string][]netip.AddrPort // of watched backends
	dirty     map[string]bool
	changed   notify.Signal
	handle    func(*skeinv1.RouterSecretsResponse) error // nil unless the node streams Secrets
	updates   []*router.Update
	applyErr  error
	applyHold chan struct{} // if set, Apply waits until it is closed
	writeErr  error
	lagging   bool // the data plane is behind the store
}

// withFixture runs test in a synctest bubble, with a running agent.
func withFixture(t *testing.T, test func(*fixture)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &fixture{T: t, store: state.New(), file: filepath.Join(t.TempDir(), "secrets"), key: make([]byte, identity.SealingKeySize)}
		w.reboot()
		defer func() { w.stop() }()
		test(w)
	})
}

// reboot restarts the agent without a running router.
func (w *fixture) reboot() {
	w.process = &routingtest.Process{BeforeApply: func(ctx context.Context, u *router.Update) error {
		w.mu.Lock()
		w.updates = append(w.updates, u)
		hold := w.applyHold
		err := w.applyErr
		w.mu.Unlock()
		if hold != nil {
			select {
			case <-hold:
			case <-ctx.Done():
			}
		}
		return err
	}}
	w.restart()
}

func (w *fixture) restart() {
	if w.stop != nil {
		w.stop()
	}
	w.endpoints = map[string][]netip.AddrPort{}
	w.dirty = map[string]bool{}
	w.changed = notify.New()
	r := New(Config{
		Node: "n1", Store: w.store, Process: w.process, Endpoints: w, Network: w, FollowSecrets: w.followSecrets,
		SecretsFile: w.file, Key: w.key, Write: w.write, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(w.Context())
	var wg sync.WaitGroup
	wg.Go(func() { r.Run(ctx) })
	w.routing = r
	w.stop = func() { cancel(); wg.Wait() }
	synctest.Wait()
}

// edit calls f, which changes the fakes, with the lock held.
func (w *fixture) edit(f func()) {
	w.mu.Lock()
	f()
	w.mu.Unlock()
	synctest.Wait()
}

// applied returns the updates that the router has received.
func (w *fixture) applied() []*router.Update {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.updates
}

func (w *fixture) sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (w *fixture) write(write func() error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.writeErr != nil {
		return w.writeErr
	}
	return write()
}

var port80 = process.Listener{Addr: netip.MustParseAddrPort("0.0.0.0:80")}

func (w *fixture) Plan(ingress.RouterSpec) Plan     { return Plan{Listeners: []process.Listener{port80}} }
func (w *fixture) Changed() <-chan struct{}         { return nil }
func (w *fixture) BackendsChanged() <-chan struct{} { return w.changed }

func (w *fixture) BackendsVersion() uint64 { return 0 }

func (w *fixture) CaughtUp() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.lagging
}

func (w *fixture) Initialized() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

func (w *fixture) Backends(add, drop []string) map[string]*router.Backend {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, key := range drop {
		delete(w.endpoints, key)
	}
	for _, key := range add {
		w.endpoints[key] = nil
		w.dirty[key] = true
	}
	out := map[string]*router.Backend{}
	for key := range w.dirty {
		out[key] = &router.Backend{Endpoints: w.endpoints[key]}
	}
	clear(w.dirty)
	return out
}

func (w *fixture) setEndpoint(backend, addr string) {
	w.edit(func() {
		w.endpoints[backend] = []netip.AddrPort{netip.MustParseAddrPort(addr)}
		w.dirty[backend] = true
		w.changed.Notify()
	})
}

func (w *fixture) followSecrets(ctx context.Context, handle func(*skeinv1.RouterSecretsResponse) error) {
	w.mu.Lock()
	w.handle = handle
	w.mu.Unlock()
	<-ctx.Done()
	w.mu.Lock()
	w.handle = nil
	w.mu.Unlock()
}

// secrets sends an update of the Secrets as of a new commit. A nil value deletes a Secret.
func (w *fixture) secrets(changes map[string]map[string][]byte) {
	w.Helper()
	w.commit()
	msg := &skeinv1.RouterSecretsResponse{Index: w.store.Index()}
	for name, data := range changes {
		if data == nil {
			msg.Deletes = append(msg.Deletes, name)
		} else {
			msg.Puts = append(msg.Puts, &skeinv1.RouterSecret{Name: name, Data: data})
		}
	}
	if err := w.handle(msg); err != nil {
		w.Fatal(err)
	}
	synctest.Wait()
}

func (w *fixture) commit(ops ...*logv1.Op) {
	w.Helper()
	if err := w.store.Apply(w.store.Index()+1, &logv1.Txn{Ops: ops}); err != nil {
		w.Fatal(err)
	}
	synctest.Wait()
}

func (w *fixture) put(obj object.Object) {
	w.Helper()
	obj.SetUID("uid")
	op, err := object.Put(obj, object.AnyVersion)
	if err != nil {
		w.Fatal(err)
	}
	w.commit(op)
}

func (w *fixture) remove(obj object.Object) {
	w.Helper()
	w.commit(object.Delete(object.KeyOf(obj), object.AnyVersion))
}

func (w *fixture) config() *router.Update {
	config, _ := w.process.Configuration(w.Context())
	return config
}

// certificate returns the name in the certificate with the given key, or "".
func (w *fixture) certificate(key string) string {
	w.Helper()
	if key == "" {
		return ""
	}
	block, _ := pem.Decode(w.config().Secrets[key].Data[corev1.TLSCertKey])
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		w.Fatal(err)
	}
	return cert.DNSNames[0]
}

func (w *fixture) certificateOf(host string) string {
	return w.certificate(w.config().Hosts[host].Certificate)
}

func (w *fixture) condition() string {
	var status corev1.NodeStatus
	w.routing.AddTo(&status)
	if len(status.Conditions) == 0 {
		return ""
	}
	return status.Conditions[0].Reason
}

func (w *fixture) expect(desc string, got any, want string) {
	w.Helper()
	if fmt.Sprint(got) != want {
		w.Fatalf("%s: got %v, want %s", desc, got, want)
	}
}

func keys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// newSite returns a Site with a rule for port 80 of each Service.
func newSite(host string, services ...string) *ingress.Site {
	s := &ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: ingress.SiteName(host)}, Spec: ingress.SiteSpec{Host: host, Owner: "shop"}}
	for _, name := range services {
		s.Spec.Rules = append(s.Spec.Rules, route.Rule{Path: "/" + name, Type: route.Prefix, Namespace: "shop", Service: name, Port: "80"})
	}
	return s
}

// protectedSite returns the Site a.test, which uses the Secrets shop/tls and shop/users.
func protectedSite() *ingress.Site {
	s := newSite("a.test", "web")
	s.Spec.Secret = "shop/tls"
	s.Spec.Rules[0].Options.BasicAuth = &route.BasicAuth{Secret: "shop/users"}
	return s
}

func newIssued(host, secret string) *ingress.TLSCertificate {
	c := &ingress.TLSCertificate{ObjectMeta: metav1.ObjectMeta{Name: ingress.SiteName(host)}}
	c.Spec.Host = host
	c.Status.Secret = secret
	return c
}

// keyPair returns the data of a TLS Secret whose certificate has the given name.
func keyPair(name string) map[string][]byte {
	public, private, _ := ed25519.GenerateKey(rand.Reader)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{name}}
	cert, _ := x509.CreateCertificate(rand.Reader, template, template, public, private)
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	return map[string][]byte{
		corev1.TLSCertKey:       pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		corev1.TLSPrivateKeyKey: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
	}
}

type secrets = map[string]map[string][]byte

var passwords = map[string][]byte{"auth": []byte("alice:hash")}
