package ingress

import (
	"slices"
	"strings"
	"time"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/network/route"
)

// A HostUse is the way in which an Ingress uses a host.
type HostUse uint8

// The uses of a host.
const (
	Direct   HostUse = iota // the Ingress has rules for the host
	Alias                   // the host has the same rules as another host
	Redirect                // the host redirects to another host
)

// A Host is a name that an Ingress claims.
type Host struct {
	Name   string
	Use    HostUse
	Target string // the other host of an Alias or Redirect
}

// Wildcard returns the wildcard that matches an exact host name, or "" if there is none.
func Wildcard(host string) string {
	if first, rest, ok := strings.Cut(host, "."); ok && first != "*" {
		return "*." + rest
	}
	return ""
}

// Hosts returns the hosts that an Ingress claims, each once, starting with those of its rules.
func Hosts(ing *networkingv1.Ingress, s *Settings) []Host {
	var out []Host
	uses := map[string]HostUse{}
	add := func(h Host) {
		if _, seen := uses[h.Name]; !seen {
			uses[h.Name] = h.Use
			out = append(out, h)
		}
	}
	for _, r := range ing.Spec.Rules {
		add(Host{Name: r.Host})
	}
	if len(out) == 0 { // the Ingress only has a default backend
		add(Host{Name: route.AnyHost})
	}
	direct := slices.Clone(out)
	for _, name := range s.Aliases {
		add(Host{name, Alias, direct[0].Name})
	}
	for _, h := range direct {
		other, ok := strings.CutPrefix(h.Name, "www.")
		if !ok {
			other = "www." + h.Name
		}
		if msg, _ := checkHost(other); s.WWW && msg == "" {
			add(Host{other, Redirect, h.Name})
		}
	}
	// A certificate needs a Site for its host name, even if only a wildcard rule or a rule without
	// a host matches that name.
	for _, entry := range ing.Spec.TLS {
		for _, name := range entry.Hosts {
			for _, target := range []string{Wildcard(name), route.AnyHost} {
				if use, ok := uses[target]; ok && use == Direct && !strings.HasPrefix(name, "*") {
					add(Host{name, Alias, target})
				}
			}
		}
	}
	return out
}

// TLSEntry returns the entry of spec.tls that applies to a host, or nil. It prefers an entry that
// names the host, then an entry with a matching wildcard, and then an entry without hosts.
func TLSEntry(ing *networkingv1.Ingress, host string) *networkingv1.IngressTLS {
	wildcard := Wildcard(host)
	for _, applies := range []func(networkingv1.IngressTLS) bool{
		func(t networkingv1.IngressTLS) bool { return slices.Contains(t.Hosts, host) },
		func(t networkingv1.IngressTLS) bool { return slices.Contains(t.Hosts, wildcard) },
		func(t networkingv1.IngressTLS) bool { return len(t.Hosts) == 0 },
	} {
		if i := slices.IndexFunc(ing.Spec.TLS, applies); i >= 0 {
			return &ing.Spec.TLS[i]
		}
	}
	return nil
}

// HostIndex returns the index string of the Ingresses that claim a host.
func HostIndex(host string) string { return "host=" + host }

// WildcardIndex returns the index string of the Ingresses that claim any host under the given
// wildcard.
func WildcardIndex(wildcard string) string { return "under=" + wildcard }

// UsesIndex returns the index string of the Ingresses that refer to a Service or Secret.
func UsesIndex(kindName, namespace, name string) string {
	return "uses=" + kindName + "/" + namespace + "/" + name
}

// Services returns the sorted names of the Services that an Ingress has as backends.
func Services(ing *networkingv1.Ingress) []string {
	var out []string
	add := func(b *networkingv1.IngressBackend) {
		if b != nil && b.Service != nil {
			out = append(out, b.Service.Name)
		}
	}
	add(ing.Spec.DefaultBackend)
	for _, r := range ing.Spec.Rules {
		for _, path := range pathsOf(r) {
			add(&path.Backend)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// Index returns the index strings of an Ingress.
func Index(ing *networkingv1.Ingress) []string {
	var out []string
	s := ParseAnnotations(ing.Namespace, ing.Annotations)
	for _, h := range Hosts(ing, s) {
		out = append(out, HostIndex(h.Name))
		if wildcard := Wildcard(h.Name); wildcard != "" {
			out = append(out, WildcardIndex(wildcard))
		}
	}
	for _, name := range Services(ing) {
		out = append(out, UsesIndex("Service", ing.Namespace, name))
	}
	for _, entry := range ing.Spec.TLS {
		if entry.SecretName != "" {
			out = append(out, UsesIndex("Secret", ing.Namespace, entry.SecretName))
		}
	}
	if auth := s.Options.BasicAuth; auth != nil {
		out = append(out, UsesIndex("Secret", ing.Namespace, strings.TrimPrefix(auth.Secret, ing.Namespace+"/")))
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// AnnotationClaims holds the Claims of an Ingress or a Gateway that the router serves. The cluster
// manages the annotation. The claims are stored in the object so that its backups include them.
const AnnotationClaims = "skein.dev/claims"

// Claims records when an Ingress claimed its hosts. These times decide its precedence over other
// Ingresses.
type Claims struct {
	// Created is when the router first accepted the Ingress. Unlike creationTimestamp, it orders
	// Ingresses within a second and survives a restore.
	Created time.Time `json:"created"`
	// Hosts maps each host to the time at which the namespace claimed it. Hosts that were claimed
	// at Created are omitted.
	Hosts map[string]time.Time `json:"hosts,omitempty"`
}

// ClaimsOf returns the claims of an Ingress, or nil if none are recorded.
func ClaimsOf(ing kind.Object) *Claims { return kind.JSONAnnotation[Claims](ing, AnnotationClaims) }

// Since returns the time of the claim for one of the Ingress's hosts.
func (c *Claims) Since(host string) time.Time {
	if t, ok := c.Hosts[host]; ok {
		return t
	}
	return c.Created
}

// Set sets the time of the claim for a host.
func (c *Claims) Set(host string, t time.Time) {
	delete(c.Hosts, host)
	if t.Equal(c.Created) {
		return
	}
	if c.Hosts == nil {
		c.Hosts = map[string]time.Time{}
	}
	c.Hosts[host] = t
}
