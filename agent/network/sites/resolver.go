// Package sites resolves Ingresses and Gateways into Sites and reports their problems. It never
// writes to the store. The leader stores the results, and the apply, describe, status and explain
// commands display them.
package sites

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// A Resolver computes Sites and reports from the store. It reads only the objects that a query
// depends on, and caches its results until Reset. It treats a row that cannot be decoded as
// missing. It is not safe for concurrent use.
type Resolver struct {
	store  *state.Store
	sealer object.Sealer

	pending      map[state.Key]object.Object // see Assume
	pendingIndex map[string][]state.Key
	parsed       map[state.Key]*entry // outlives Reset

	parsedGateways map[*state.Row]*entry // outlives Reset
	gateways       gatewayIndex          // outlives Reset
	gatewayClaims  map[string][]*entry   // by index
	pendingClaims  map[*gateway.Gateway]bool
	placements     map[*gateway.Host]*placement
	gatewayIssues  map[state.Key][]gateway.Issue

	now          time.Time
	router       *ingress.RouterSpec
	classes      map[string]*networkingv1.IngressClass
	services     map[state.Key]*corev1.Service
	checked      map[state.Key]*checkedSecret
	authProblems map[route.BasicAuth]string
	owners       map[string]*ownership
	resolved     map[string]*resolution
}

// New returns a Resolver. If sealer is nil, it assumes that every existing Secret is usable.
func New(store *state.Store, sealer object.Sealer, now time.Time) *Resolver {
	r := &Resolver{store: store, sealer: sealer, parsed: map[state.Key]*entry{}}
	r.Reset(now)
	return r
}

// Reset discards all cached results. Ingresses that have not changed are not parsed again.
func (r *Resolver) Reset(now time.Time) {
	r.now = now
	r.router = nil
	r.classes = nil
	r.services = map[state.Key]*corev1.Service{}
	r.checked = map[state.Key]*checkedSecret{}
	r.authProblems = map[route.BasicAuth]string{}
	r.owners = map[string]*ownership{}
	r.resolved = map[string]*resolution{}
	r.gateways.checked = false
	r.gatewayClaims = nil
	r.pendingClaims = map[*gateway.Gateway]bool{}
	r.placements = map[*gateway.Host]*placement{}
	r.gatewayIssues = map[state.Key][]gateway.Issue{}
}

// Assume makes the Resolver behave as if the given objects were stored. Secrets must be in
// plaintext. Assume must be called before any other method.
func (r *Resolver) Assume(objects ...object.Object) *Resolver {
	r.pending = map[state.Key]object.Object{}
	r.pendingIndex = map[string][]state.Key{}
	for _, obj := range objects {
		key := object.KeyOf(obj)
		r.pending[key] = obj
		if ing, ok := obj.(*networkingv1.Ingress); ok {
			for _, index := range ingress.Index(ing) {
				r.pendingIndex[index] = append(r.pendingIndex[index], key)
			}
		}
	}
	return r
}

// get returns an object, or nil.
func get[T any](r *Resolver, key state.Key) *T {
	if obj, ok := any(r.pending[key]).(*T); ok {
		return obj
	}
	row, ok := r.store.Get(key)
	if !ok {
		return nil
	}
	obj, err := object.Decode[T](row)
	if err != nil {
		return nil
	}
	return obj
}

// openSecret returns a decrypted Secret. If there is no sealer, secret is nil for a stored Secret,
// even though exists is true.
func (r *Resolver) openSecret(key state.Key) (secret *corev1.Secret, exists bool, err error) {
	if pending, ok := r.pending[key].(*corev1.Secret); ok {
		return pending, true, nil
	}
	row, exists := r.store.Get(key)
	if exists && r.sealer != nil {
		secret, err = object.OpenSecret(row, r.sealer)
	}
	return secret, exists, err
}

// Router returns the router's settings.
func (r *Resolver) Router() *ingress.RouterSpec {
	if r.router == nil {
		r.router = &ingress.RouterSpec{}
		if obj := get[ingress.Router](r, state.Key{Kind: object.KindRouter, Name: ingress.RouterName}); obj != nil {
			r.router = &obj.Spec
		}
	}
	return r.router
}

// An entry is a parsed Ingress, or the claims of a Gateway. A Gateway has only key, stamp, hosts and
// claims.
type entry struct {
	key      state.Key
	stamp    time.Time  // creationTimestamp
	row      *state.Row // nil if the Ingress is not stored
	ing      *networkingv1.Ingress
	settings *ingress.Settings
	hosts    []ingress.Host
	byName   map[string]ingress.Host
	rules    map[string][]route.Rule
	warnings []schema.Problem
	claims   *ingress.Claims // nil until the claims are recorded
}

func parse(ing *networkingv1.Ingress) *entry {
	e := &entry{key: object.KeyOf(ing), stamp: ing.CreationTimestamp.Time, ing: ing, claims: ingress.ClaimsOf(ing), byName: map[string]ingress.Host{}}
	e.settings = ingress.ParseAnnotations(ing.Namespace, ing.Annotations)
	e.hosts = ingress.Hosts(ing, e.settings)
	e.rules, e.warnings = ingress.Rules(ing, e.settings)
	for _, h := range e.hosts {
		e.byName[h.Name] = h
	}
	return e
}

// never is the time used for claims that are not recorded yet, so that they rank behind all others.
var never = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

func (e *entry) since(host string) time.Time {
	if e.claims == nil {
		return never
	}
	return e.claims.Since(host)
}

func (e *entry) created() time.Time {
	if e.claims == nil {
		return never
	}
	return e.claims.Created
}

func (e *entry) noun() string {
	if e.ing == nil {
		return "gateway"
	}
	return "ingress"
}

// byAge orders entries, oldest first.
func byAge(a, b *entry) int {
	return cmp.Or(a.created().Compare(b.created()), a.stamp.Compare(b.stamp), a.key.Compare(b.key))
}

// entry returns a parsed Ingress, or nil.
func (r *Resolver) entry(key state.Key) *entry {
	if ing, ok := r.pending[key].(*networkingv1.Ingress); ok {
		if r.parsed[key] == nil {
			r.parsed[key] = parse(ing)
		}
		return r.parsed[key]
	}
	row, ok := r.store.Get(key)
	if !ok {
		delete(r.parsed, key)
		return nil
	}
	return r.entryOf(row)
}

func (r *Resolver) entryOf(row *state.Row) *entry {
	if e := r.parsed[row.Key]; e != nil && e.row == row {
		return e
	}
	ing, err := object.Decode[networkingv1.Ingress](row)
	if err != nil {
		return nil
	}
	e := parse(ing)
	e.row = row
	r.parsed[row.Key] = e
	return e
}

// list returns the accepted Ingresses that are stored under the given index value.
func (r *Resolver) list(index string) []*entry {
	var out []*entry
	for _, row := range r.store.List(object.KindIngress, "", index) {
		if r.pending[row.Key] == nil {
			out = append(out, r.entryOf(row))
		}
	}
	for _, key := range r.pendingIndex[index] {
		out = append(out, r.entry(key))
	}
	return slices.DeleteFunc(out, func(e *entry) bool { return e == nil || !r.Accepts(e.ing) })
}

// Accepted returns the keys of the Ingresses that the router serves.
func (r *Resolver) Accepted() []state.Key {
	var keys []state.Key
	for _, e := range r.list("") {
		keys = append(keys, e.key)
	}
	return keys
}

// Ingress returns an Ingress and the hosts that it claims, or nil. The result must not be modified.
func (r *Resolver) Ingress(key state.Key) (*networkingv1.Ingress, []ingress.Host) {
	if e := r.entry(key); e != nil {
		return e.ing, e.hosts
	}
	return nil, nil
}

// Dependents returns the other hosts whose Sites depend on the Ingresses for host. These are the
// aliases of host, the hosts that redirect to it, and, if it is a wildcard, the hosts that it
// matches.
func (r *Resolver) Dependents(host string) []string {
	out := r.matchedBy(host)
	for _, e := range r.ownership(host).ingresses() {
		for _, h := range e.hosts {
			if h.Use != ingress.Direct && h.Target == host {
				out = append(out, h.Name)
			}
		}
	}
	return out
}

// matchedBy returns the claimed hosts that a wildcard matches, sorted.
func (r *Resolver) matchedBy(wildcard string) []string {
	var out []string
	for _, e := range r.claimants(ingress.WildcardIndex(wildcard)) {
		for _, h := range e.hosts {
			if ingress.Wildcard(h.Name) == wildcard {
				out = append(out, h.Name)
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
