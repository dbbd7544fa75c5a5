package routing

import (
	"cmp"
	"log/slog"
	"maps"
	"net/netip"
	"reflect"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/runtime/router"
)

// A table derives the router's configuration from objects and Secrets. The cost of a change depends
// only on the hosts that it affects. A table does no I/O and is not safe for concurrent use.
type table struct {
	log *slog.Logger

	spec    ingress.RouterSpec
	sites   map[string]*ingress.SiteSpec // by name
	issued  map[string]issued            // by name of the TLSCertificate
	secrets map[string]*secret           // by namespace/name
	// users lists the Sites and TLSCertificates that reference each Secret as a certificate.
	users map[string]map[state.Key]bool
	// scoped lists the Sites with a scope that use each TLSCertificate.
	scoped map[string]map[string]bool
	// serving holds the certificate of each Site that has one, and the default certificate.
	serving map[string]certificate

	backends     refCounts      // by route.Target.Backend
	passwords    refCounts      // Secrets for basic authentication
	certificates map[string]int // number of entries in serving, by certificate.key

	dirty    map[string]bool // names of Sites to recompute; may include defaultCertificate
	settings *router.Settings
	pending  *router.Update // changes that the router has not confirmed
	// unsaved is set when the Secrets or the certificates in use change.
	unsaved bool
}

// issued is the part of a TLSCertificate that nodes use.
type issued struct{ host, secret string }

func newTable(log *slog.Logger) *table {
	return &table{
		log: log, sites: map[string]*ingress.SiteSpec{}, issued: map[string]issued{}, secrets: map[string]*secret{},
		scoped: map[string]map[string]bool{}, users: map[string]map[state.Key]bool{}, serving: map[string]certificate{}, dirty: map[string]bool{defaultCertificate: true},
		backends: newRefCounts(), passwords: newRefCounts(), certificates: map[string]int{}, pending: newUpdate(true),
	}
}

func newUpdate(reset bool) *router.Update {
	return &router.Update{
		Reset: reset, Hosts: map[string]*router.Host{}, Backends: map[string]*router.Backend{},
		Secrets: map[string]*router.Secret{}, Challenges: map[string]*router.Challenge{},
	}
}

// apply applies changed rows. If a row cannot be decoded, its previous version is kept.
func (t *table) apply(removed, put []*state.Row) {
	for _, row := range removed {
		switch row.Key.Kind {
		case object.KindRouter:
			t.setRouter(row.Key, &ingress.Router{})
		case object.KindSite:
			t.setSite(row.Key, nil)
		case object.KindTLSCertificate:
			t.setIssued(row.Key, nil)
		}
	}
	for _, row := range put {
		var err error
		switch row.Key.Kind {
		case object.KindRouter:
			err = decodeInto(row, t.setRouter)
		case object.KindSite:
			err = decodeInto(row, t.setSite)
		case object.KindTLSCertificate:
			err = decodeInto(row, t.setIssued)
		}
		if err != nil {
			t.log.Error("failed to decode object", "key", row.Key, "err", err)
		}
	}
}

func decodeInto[T any](row *state.Row, set func(state.Key, *T)) error {
	obj, err := object.Decode[T](row)
	if err == nil {
		set(row.Key, obj)
	}
	return err
}

func (t *table) setRouter(key state.Key, r *ingress.Router) {
	if key.Name == ingress.RouterName {
		t.spec = r.Spec
	}
}

// setSite updates a Site, or deletes it if site is nil.
func (t *table) setSite(key state.Key, site *ingress.Site) {
	if old := t.sites[key.Name]; old != nil {
		t.count(key, old, -1)
		t.pending.Hosts[route.HostKey(old.Scope, old.Host)] = nil
		delete(t.sites, key.Name)
	}
	if site != nil {
		separateBackends(site.Spec.Rules)
		t.sites[key.Name] = &site.Spec
		t.count(key, &site.Spec, 1)
	}
	t.dirty[key.Name] = true
}

// separateBackends adds the Ingress to the backend keys of the rules with PodPorts. The data plane
// then finds each Pod's port whether the Site or the endpoints change first.
func separateBackends(rules []route.Rule) {
	for i := range rules {
		if rule := &rules[i]; rule.PodPorts {
			rule.Port += route.IngressSeparator + rule.Ingress
		}
	}
}

// count adds delta to the reference counts of everything that a Site uses.
func (t *table) count(key state.Key, site *ingress.SiteSpec, delta int) {
	setMember(t.users, site.Secret, key, delta > 0)
	if site.Scope != "" && site.Issuer != "" {
		setMember(t.scoped, ingress.SiteName(site.Host), key.Name, delta > 0)
	}
	for i := range site.Rules {
		rule := &site.Rules[i]
		for target := range rule.Targets() {
			t.backends.add(target.Backend(), delta)
		}
		if auth := rule.Options.BasicAuth; auth != nil {
			t.passwords.add(auth.Secret, delta)
		}
	}
}

// setMember adds a member to the named set, or removes it. The empty name is ignored.
func setMember[T comparable](sets map[string]map[T]bool, name string, member T, present bool) {
	switch {
	case name == "":
	case !present:
		delete(sets[name], member)
		if len(sets[name]) == 0 {
			delete(sets, name)
		}
	case sets[name] == nil:
		sets[name] = map[T]bool{member: true}
	default:
		sets[name][member] = true
	}
}

// setIssued updates a TLSCertificate, or deletes it if cert is nil.
func (t *table) setIssued(key state.Key, cert *ingress.TLSCertificate) {
	if old, ok := t.issued[key.Name]; ok {
		setMember(t.users, old.secret, key, false)
		t.pending.Challenges[old.host] = nil
		delete(t.issued, key.Name)
	}
	if cert != nil {
		t.issued[key.Name] = issued{cert.Spec.Host, cert.Status.Secret}
		setMember(t.users, cert.Status.Secret, key, true)
		if c := cert.Status.Challenge; c != nil {
			t.pending.Challenges[cert.Spec.Host] = &router.Challenge{Token: c.Token, KeyAuthorization: c.KeyAuthorization}
		}
	}
	t.touch(key.Name)
}

// touch marks the Site with the given name for recomputation. It also marks the other users of the
// TLSCertificate with that name: Sites with a scope, and the default certificate.
func (t *table) touch(name string) {
	t.dirty[name] = true
	maps.Copy(t.dirty, t.scoped[name])
	if name == ingress.SiteName(route.AnyHost) {
		t.dirty[defaultCertificate] = true
	}
}

// resolve adds the effect of all changes so far to the pending update. endpoints must behave like
// Endpoints.Backends.
func (t *table) resolve(plan Plan, endpoints func(add, drop []string) map[string]*router.Backend) {
	for name := range t.dirty {
		key := t.selectCertificate(name)
		if site := t.sites[name]; site != nil {
			t.pending.Hosts[route.HostKey(site.Scope, site.Host)] = &router.Host{Rules: site.Rules, AnyDepth: site.AnyDepth, Certificate: key}
		}
	}
	clear(t.dirty)

	add, drop := t.backends.changes()
	for _, key := range drop {
		t.pending.Backends[key] = nil
	}
	maps.Copy(t.pending.Backends, endpoints(add, drop))

	add, drop = t.passwords.changes()
	for _, name := range add {
		t.sendPasswords(name)
	}
	for _, name := range drop {
		t.pending.Secrets[name] = nil
	}

	settings := &router.Settings{
		TrustedProxies: prefixes(t.spec.TrustedProxies), ProxyProtocol: plan.ProxyProtocol, AccessLog: t.spec.AccessLog,
		UnderscoresInHeaders: t.spec.UnderscoresInHeaders, HSTS: t.spec.HSTS,
		Source: plan.Source, DefaultCertificate: t.serving[defaultCertificate].key(),
	}
	if !reflect.DeepEqual(settings, t.settings) {
		t.settings = settings
		t.pending.Settings = settings
	}
}

func prefixes(list []string) []netip.Prefix {
	var out []netip.Prefix
	for _, text := range list {
		if prefix, ok := ingress.ParseSource(text); ok { // validated by admission
			out = append(out, prefix)
		}
	}
	return out
}

// take returns the pending update, or nil if nothing has changed.
func (t *table) take() *router.Update {
	u := t.pending
	if !u.Reset && u.Settings == nil && len(u.Hosts)+len(u.Backends)+len(u.Secrets)+len(u.Challenges) == 0 {
		return nil
	}
	t.pending = newUpdate(false)
	return u
}

// putBack returns an update that the router did not confirm to the pending update. Changes made
// since then take precedence.
func (t *table) putBack(u *router.Update) {
	later := t.pending
	t.pending = &router.Update{
		Reset: u.Reset, Settings: cmp.Or(later.Settings, u.Settings),
		Hosts: overlay(u.Hosts, later.Hosts), Backends: overlay(u.Backends, later.Backends),
		Secrets: overlay(u.Secrets, later.Secrets), Challenges: overlay(u.Challenges, later.Challenges),
	}
}

func overlay[V any](base, top map[string]V) map[string]V {
	out := maps.Clone(base)
	maps.Copy(out, top)
	return out
}

// refCounts counts references to keys, and reports which keys have become used or unused.
type refCounts struct {
	counts  map[string]int
	wasUsed map[string]bool // previous state of the keys modified since changes was last called
}

func newRefCounts() refCounts { return refCounts{map[string]int{}, map[string]bool{}} }

func (r refCounts) used(key string) bool { return r.counts[key] > 0 }

func (r refCounts) add(key string, delta int) {
	if _, known := r.wasUsed[key]; !known {
		r.wasUsed[key] = r.used(key)
	}

	r.counts[key] += delta
	if r.counts[key] == 0 {
		delete(r.counts, key)
	}
}

// changes returns the keys that have become used and those that have become unused since the last
// call.
func (r refCounts) changes() (added, dropped []string) {
	for key, was := range r.wasUsed {
		switch is := r.used(key); {
		case is && !was:
			added = append(added, key)
		case was && !is:
			dropped = append(dropped, key)
		}
	}
	clear(r.wasUsed)
	return added, dropped
}
