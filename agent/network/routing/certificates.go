package routing

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/runtime/router"
)

// defaultCertificate stands for the router's default certificate in maps that are keyed by the name
// of a Site. No Site has this name.
const defaultCertificate = "(default)"

// A secret is the node's copy of a Secret.
type secret struct {
	data    map[string][]byte
	checked bool
	digest  string // identifies the certificate; empty if data is not a valid key pair
}

// A certificate is a key pair that is served for a host. It is saved to disk.
type certificate struct {
	Owner  string            `json:"owner"`  // the namespace that owned the host when it was selected
	Secret string            `json:"secret"` // namespace/name
	Digest string            `json:"digest"`
	Data   map[string][]byte `json:"data"`
}

// key returns the certificate's key in Update.Secrets, or "" for the zero value. Password hashes
// use the Secret's name as their key, and are deleted with the Secret. A certificate has a
// different key so that it can outlive its Secret.
func (c certificate) key() string {
	if c.Secret == "" {
		return ""
	}
	return c.Secret + "@" + c.Digest
}

// setSecret updates a Secret, or deletes it if data is nil.
func (t *table) setSecret(name string, data map[string][]byte) {
	old := t.secrets[name]
	switch {
	case data == nil && old == nil, data != nil && old != nil && maps.EqualFunc(old.data, data, slices.Equal):
		return
	case data == nil:
		delete(t.secrets, name)
	default:
		t.secrets[name] = &secret{data: data}
	}
	t.unsaved = true
	for user := range t.users[name] {
		t.touch(user.Name)
	}
	if t.passwords.used(name) {
		t.sendPasswords(name)
	}
}

// sendPasswords queues a basic authentication Secret for the router. If the Secret does not exist,
// the router deletes its copy and refuses the requests that need it.
func (t *table) sendPasswords(name string) {
	t.pending.Secrets[name] = nil
	if s := t.secrets[name]; s != nil {
		t.pending.Secrets[name] = &router.Secret{Data: s.data}
	}
}

// desiredCertificate returns the name of the Secret that a Site or the default certificate should
// use. ok is false if no certificate is needed. If ok is true, secret is still empty until a
// certificate has been issued.
func (t *table) desiredCertificate(name string) (secret, owner string, ok bool) {
	site := t.sites[name]
	switch {
	case name == defaultCertificate:
		return t.issued[ingress.SiteName(route.AnyHost)].secret, "", len(t.sites) > 0
	case site == nil:
		return "", "", false
	case site.Secret != "":
		return site.Secret, site.Owner, true
	}
	return t.issued[ingress.SiteName(site.Host)].secret, site.Owner, site.Issuer != ""
}

// selectCertificate updates the certificate of a Site or the default certificate, and returns its
// key. If the desired certificate is missing or invalid, the previous one is kept, unless the host
// now belongs to another namespace.
func (t *table) selectCertificate(name string) string {
	old := t.serving[name]
	var next certificate
	if secret, owner, ok := t.desiredCertificate(name); ok {
		if digest := t.secrets[secret].keyPair(); digest != "" {
			next = certificate{Owner: owner, Secret: secret, Digest: digest, Data: t.secrets[secret].data}
		} else if old.Owner == owner {
			next = old
		}
	}
	if next.key() != old.key() || next.Owner != old.Owner {
		t.serve(name, next)
	}
	return next.key()
}

// serve replaces the certificate of a Site or the default certificate.
func (t *table) serve(name string, c certificate) {
	t.unsaved = true
	if old, ok := t.serving[name]; ok {
		t.certificates[old.key()]--
		if t.certificates[old.key()] == 0 {
			delete(t.certificates, old.key())
			t.pending.Secrets[old.key()] = nil
		}
		delete(t.serving, name)
	}
	if c.Secret == "" {
		return
	}

	t.certificates[c.key()]++
	if t.certificates[c.key()] == 1 {
		t.pending.Secrets[c.key()] = &router.Secret{Data: map[string][]byte{
			corev1.TLSCertKey: c.Data[corev1.TLSCertKey], corev1.TLSPrivateKeyKey: c.Data[corev1.TLSPrivateKeyKey],
		}}
	}
	t.serving[name] = c
}

// adopt replaces the table's certificates and passwords with those in a running router's
// configuration.
func (t *table) adopt(config *router.Update) {
	keys := map[string]string{}
	if config.Settings != nil {
		keys[defaultCertificate] = config.Settings.DefaultCertificate
	}
	for name, site := range t.sites {
		if h := config.Hosts[route.HostKey(site.Scope, site.Host)]; h != nil {
			keys[name] = h.Certificate
		}
	}
	for name, key := range keys {
		_, owner, ok := t.desiredCertificate(name)
		if s := config.Secrets[key]; ok && s != nil && key != t.serving[name].key() {
			secret, digest, _ := strings.Cut(key, "@")
			t.setSecret(secret, s.Data)
			t.serve(name, certificate{Owner: owner, Secret: secret, Digest: digest, Data: s.Data})
			t.touch(name)
		}
	}
	for name := range t.passwords.counts {
		var data map[string][]byte
		if s := config.Secrets[name]; s != nil {
			data = s.Data
		}
		t.setSecret(name, data)
	}
}

// keyPair returns a digest of the certificate, or "" if s is nil or holds no valid key pair.
func (s *secret) keyPair() string {
	if s == nil {
		return ""
	}
	if !s.checked {
		s.checked = true
		// ParseKey rejects oversized keys, which would keep X509KeyPair busy for minutes.
		if _, err := ingress.ParseKey(s.data[corev1.TLSPrivateKeyKey]); err != nil {
			return ""
		}
		if _, err := tls.X509KeyPair(s.data[corev1.TLSCertKey], s.data[corev1.TLSPrivateKeyKey]); err == nil {
			sum := sha256.Sum256(s.data[corev1.TLSCertKey])
			s.digest = hex.EncodeToString(sum[:16])
		}
	}
	return s.digest
}

// previousCertificates returns the sorted hosts that use a certificate other than the desired one.
func (t *table) previousCertificates() []string {
	var hosts []string
	for name, c := range t.serving {
		secret, _, _ := t.desiredCertificate(name)
		if site := t.sites[name]; site != nil && (secret != c.Secret || t.secrets[secret].keyPair() != c.Digest) {
			hosts = append(hosts, site.Host)
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}
