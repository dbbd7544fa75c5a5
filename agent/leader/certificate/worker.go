package certificate

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/certificate/localca"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/signals/notify"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// maxSleep limits how long a jump of the wall clock can go unnoticed.
	maxSleep = time.Hour
	// maxDelay is the longest time between two syncs of a host.
	maxDelay = 24 * time.Hour
	// storeRetry is the delay after a failure to read or write the store.
	storeRetry = 5 * time.Second
	// defaultName is the name in the default certificate. That certificate must not reveal the name
	// of any site.
	defaultName = "default.invalid"
)

// inputs holds a worker's target and the versions of the rows that it depends on.
type inputs struct {
	target                  target
	certificate, secret, ca uint64
}

// A worker maintains the certificate of one host.
type worker struct {
	*Manager
	host string
	stop context.CancelFunc
	wake notify.Signal

	mu     sync.Mutex
	inputs inputs
	abort  context.CancelFunc // cancels the current sync; may be nil

	// The remaining fields are used only by run.
	current        *storedCert // nil if there is no usable certificate
	currentVersion uint64      // version of the Secret that current was read from
	nextWindow     time.Time
	dnsRetries     int // attempts caused by DNS changes since the last scheduled one
	earlyRetry     earlyRetry
	lastAttempt    time.Time
	cleanup        cleanupState
}

func newWorker(m *Manager, host string, in inputs, stop context.CancelFunc) *worker {
	return &worker{Manager: m, host: host, stop: stop, wake: notify.New(), inputs: in, lastAttempt: time.Now()}
}

// setInputs wakes the worker if its inputs have changed. A change of settings aborts an order in
// progress. Deleting the Site does not, because the certificate is kept.
func (w *worker) setInputs(in inputs) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if in == w.inputs {
		return
	}
	old, next := w.inputs.target, in.target
	old.access = next.access
	if next != old && next.issuer != "" && old.issuer != "" && w.abort != nil {
		w.abort()
	}
	w.inputs = in
	w.wake.Notify()
}

func (w *worker) run(ctx context.Context) {
	for {
		syncCtx, abort := context.WithCancel(ctx)
		w.mu.Lock()
		t := w.inputs.target
		w.abort = abort
		w.mu.Unlock()
		delay, err := w.sync(syncCtx, t)
		delay = min(delay, w.cleanup.delay())
		if err != nil && syncCtx.Err() == nil {
			w.Log.Warn("cannot update certificate", "host", w.host, "err", err)
			delay = storeRetry
		}
		abort()
		w.wait(ctx, min(delay, maxDelay))
		if ctx.Err() != nil {
			return
		}
	}
}

// wait returns true when delay has passed on either the wall clock or the monotonic clock. Both are
// checked because the monotonic clock stops while the host is suspended. It returns false if the
// inputs change or ctx is canceled first.
func (w *worker) wait(ctx context.Context, delay time.Duration) bool {
	end := w.Now().Round(0).Add(delay)
	for ; delay > 0 && w.Now().Before(end); delay -= maxSleep {
		select {
		case <-ctx.Done():
			return false
		case <-w.wake.C():
			return false
		case <-time.After(min(delay, maxSleep)):
		}
	}
	return true
}

// sync takes the next step toward t and returns when to call it again.
func (w *worker) sync(ctx context.Context, t target) (time.Duration, error) {
	if err := w.load(); err != nil {
		return 0, err
	}
	if err := w.removeRecords(ctx, t); err != nil {
		return 0, err
	}
	if t == (target{}) {
		return w.syncUnused(ctx)
	}
	if t.issuer == ingress.IssuerLocal {
		return w.syncLocal(ctx, t)
	}
	return w.syncACME(ctx, t)
}

// load reads the certificate from its Secret.
func (w *worker) load() error {
	row, ok := w.Store.Get(secretKey(ingress.CertificateSecret(w.host)))
	if !ok {
		w.current = nil
		w.currentVersion = 0
		return nil
	}
	if row.Version == w.currentVersion {
		return nil
	}
	data, err := w.open(row)
	if err != nil {
		return err
	}
	w.current = parseStored(data, w.Now())
	w.currentVersion = row.Version
	w.nextWindow = time.Time{}
	return nil
}

// read returns the TLSCertificate and its version. If there is none, it returns a new one and 0.
func (w *worker) read() (*ingress.TLSCertificate, uint64, error) {
	key := certificateKey(w.host)
	row, ok := w.Store.Get(key)
	if !ok {
		return &ingress.TLSCertificate{ObjectMeta: w.newMeta("", key.Name), Spec: ingress.TLSCertificateSpec{Host: w.host}}, 0, nil
	}
	c, err := object.Decode[ingress.TLSCertificate](row)
	return c, row.Version, err
}

// update applies change to the TLSCertificate and returns the result with its version. If data is
// not nil, the same transaction writes data to the Secret. change may be called more than once.
func (w *worker) update(
	ctx context.Context, data map[string][]byte, change func(*ingress.TLSCertificate),
) (c *ingress.TLSCertificate, version uint64, err error) {
	index, err := w.commit(ctx, func() (ops []*logv1.Op, err error) {
		if c, version, err = w.read(); err != nil {
			return nil, err
		}
		old := *c
		old.Status.Orders = slices.Clone(c.Status.Orders)
		old.Status.Records = slices.Clone(c.Status.Records)
		change(c)
		if data != nil {
			name := ingress.CertificateSecret(w.host)
			before, _ := w.Store.Get(secretKey(name))
			if ops, err = w.putSecret(name, data, before); err != nil {
				return nil, err
			}
		} else if version != 0 && c.Spec == old.Spec && schema.SameJSON(c.Status, old.Status) {
			return nil, nil
		}
		op, err := object.Put(c, version)
		return append(ops, op), err
	})
	return c, max(index, version), err
}

// observe brings c up to date with the target, the Secret and the user's request to renew. It only
// runs between orders, so it also clears any status left by an interrupted order.
func (w *worker) observe(c *ingress.TLSCertificate, t target) {
	s := &c.Status
	now := w.Now()
	s.Ordering = false
	s.Challenge = nil
	s.Waiting = ""
	s.Orders = pruneOrders(s.Orders, now)
	describe(c, w.current)
	if t == (target{}) {
		s.RenewRequest = c.Annotations[ingress.AnnotationRenew]
		c.Spec.Unused = true
		if c.Spec.Issuer == "" { // restored from a backup
			c.Spec.Issuer = ingress.IssuerLocal
			c.Spec.Directory = s.Directory
			if s.Directory != "" {
				c.Spec.Issuer = ingress.IssuerACME
			}
		}
		return
	}
	if c.Spec.Directory != t.server.Directory {
		s.RetryAfter = metav1.Time{}
		s.Advice = nil
		s.Addresses = nil
		clearFailure(s)
	}
	if c.Spec.Unused && s.Postponed == "" { // recreating an Ingress is a request to try again
		s.NextAttempt = metav1.Time{}
	}
	c.Spec = ingress.TLSCertificateSpec{Host: w.host, Issuer: t.issuer, Directory: t.server.Directory}
	if settings := t.hash(); s.Settings != settings {
		s.Settings = settings
		s.Failures = 0
		s.NextAttempt = metav1.Time{}
	}
	if request := c.Annotations[ingress.AnnotationRenew]; request != "" && request != s.RenewRequest {
		// Ordering stays set until the outcome is recorded, so that the user can wait for it.
		s.RenewRequest = request
		s.Ordering = true
		s.NextAttempt = metav1.Time{}
		if s.RenewTime.After(now) {
			s.RenewTime = controller.Stamp(now)
		}
	}
	if s.NextAttempt.After(now.Add(ingress.Week + time.Hour)) { // written by a leader whose clock was wrong
		s.NextAttempt = metav1.Time{}
		s.RetryAfter = metav1.Time{}
	}
}

func (t target) hash() string {
	fields := []string{t.server.Directory, t.server.CABundle, t.email, t.address}
	if t.binding.KeyID != "" || t.access.zones != "" { // otherwise the hash is that of earlier releases
		fields = append(fields, fmt.Sprint(t.binding, t.access))
	}
	sum := sha256.Sum256([]byte(strings.Join(fields, "\x00")))
	return fmt.Sprintf("%x", sum[:8])
}

// describe sets the fields of the status that describe the certificate. current may be nil.
func describe(c *ingress.TLSCertificate, current *storedCert) {
	s := &c.Status
	if current == nil {
		s.Secret = ""
		s.Serial = ""
		s.Directory = ""
		s.CA = ""
		s.NotBefore = metav1.Time{}
		s.NotAfter = metav1.Time{}
		s.RenewTime = metav1.Time{}
		return
	}
	if serial := current.leaf.SerialNumber.Text(16); serial != s.Serial || s.Directory != current.directory {
		s.Secret = ingress.SystemNamespace + "/" + ingress.CertificateSecret(c.Spec.Host)
		s.Serial = serial
		s.Directory = current.directory
		s.CA = current.ca
		s.NotBefore = controller.Stamp(current.leaf.NotBefore)
		s.NotAfter = controller.Stamp(current.leaf.NotAfter)
		s.RenewTime = controller.Stamp(defaultRenewTime(current.leaf))
	}
}

func clearFailure(s *ingress.TLSCertificateStatus) {
	s.Error = ""
	s.Failures = 0
	s.Postponed = ""
	s.NextAttempt = metav1.Time{}
}

// save stores a new certificate. The old one is served until this single transaction commits.
func (w *worker) save(ctx context.Context, data map[string][]byte, change func(*ingress.TLSCertificate)) error {
	data[keyHost] = []byte(w.host)
	issued := parseStored(data, w.Now())
	c, _, err := w.update(ctx, data, func(c *ingress.TLSCertificate) {
		change(c)
		describe(c, issued)
		s := &c.Status
		now := w.Now()
		clearFailure(s)
		s.Ordering = false
		s.Challenge = nil
		s.Waiting = ""
		if s.RenewTime.Time.Before(now) { // the CA backdates short certificates
			s.RenewTime = controller.Stamp(now.Add(s.NotAfter.Sub(now) / 2))
		}
	})
	if err == nil {
		w.Events.Eventf(controller.AboutObject(c), corev1.EventTypeNormal, "Issued", "%s", c.Describe(w.Now())[0])
	}
	return err
}

// syncUnused deletes an unused certificate once it has expired and its orders no longer count
// against any rate limit.
func (w *worker) syncUnused(ctx context.Context) (time.Duration, error) {
	if _, version, err := w.read(); err != nil || version == 0 && w.currentVersion == 0 {
		return maxDelay, err
	}
	c, version, err := w.update(ctx, nil, func(c *ingress.TLSCertificate) { w.observe(c, target{}) })
	if err != nil {
		return 0, err
	}
	if now := w.Now(); c.Valid(now) || len(c.Status.Orders) > 0 || len(c.Status.Records) > 0 || c.Status.RetryAfter.After(now) {
		return maxDelay, nil
	}
	ops := []*logv1.Op{object.RemoveAt(w.Store, certificateKey(w.host), version, w.Now())}
	if w.currentVersion != 0 {
		ops = append(ops, object.RemoveAt(w.Store, secretKey(ingress.CertificateSecret(w.host)), w.currentVersion, w.Now()))
	}
	_, err = w.Consensus.Commit(ctx, &logv1.Txn{Ops: ops})
	return maxDelay, err
}

// syncLocal issues a certificate from the local CA if the current one is due for renewal or is from
// another CA.
func (w *worker) syncLocal(ctx context.Context, t target) (time.Duration, error) {
	observe := func(c *ingress.TLSCertificate) { w.observe(c, t) }
	ca, err := w.localCA(ctx)
	if err != nil {
		_, _, updateErr := w.update(ctx, nil, func(c *ingress.TLSCertificate) {
			observe(c)
			c.Status.Ordering = false
			c.Status.Error = err.Error()
		})
		return storeRetry, updateErr
	}
	c, _, err := w.read()
	if err != nil {
		return 0, err
	}
	observe(c)
	now := w.Now()
	if s := &c.Status; s.CA == string(ca.PEM()) && now.Before(s.RenewTime.Time) && !now.Before(s.NotBefore.Time) {
		_, _, err := w.update(ctx, nil, func(c *ingress.TLSCertificate) {
			observe(c)
			clearFailure(&c.Status)
		})
		return s.RenewTime.Sub(now), err
	}
	key, keyPEM, err := localca.NewKey()
	if err != nil {
		return 0, err
	}
	name := w.host
	if name == route.AnyHost {
		name = defaultName
	}
	cert, err := ca.Issue(name, key.Public(), now)
	if err != nil {
		return 0, err
	}
	return 0, w.save(ctx, map[string][]byte{corev1.TLSCertKey: cert, corev1.TLSPrivateKeyKey: keyPEM, keyCA: ca.PEM()}, observe)
}
