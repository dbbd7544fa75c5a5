package sites

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// ConflictRemedy describes what the owner of an Ingress can do about a host that belongs to another
// namespace.
func (r *Resolver) ConflictRemedy(key state.Key, host string) string {
	e := r.entry(key)
	if e == nil {
		return shareRemedy(host, key.Namespace)
	}
	return r.ownership(host).remedy(host, e)
}

// remedy suggests sharing a host only if e adds paths to it. An Ingress that repeats the owner's
// paths is usually a copy of the application. Its rules would stay unused, and would receive the
// owner's requests as soon as the owner's Ingress is recreated.
func (o *ownership) remedy(host string, e *entry) string {
	for _, other := range o.ingresses() {
		if !o.admitted[other.key.Namespace] || !repeatsPath(e.rules[host], other.rules[host]) {
			continue
		}

		if host == route.AnyHost {
			return "give its rules a host"
		}
		return fmt.Sprintf("use another host, because ingress %s already serves the same path", nameOf(other))
	}
	return shareRemedy(host, e.key.Namespace)
}

// repeatsPath reports whether one of rules matches the same requests as one of existing.
func repeatsPath(rules, existing []route.Rule) bool {
	return slices.ContainsFunc(rules, func(rule route.Rule) bool {
		return slices.ContainsFunc(existing, func(other route.Rule) bool { return keyOf(&rule) == keyOf(&other) })
	})
}

// shareRemedy describes what a namespace can do about a host that belongs to another namespace.
func shareRemedy(host, namespace string) string {
	if host == route.AnyHost {
		return `give its rules a host, or ask an administrator to add host "" to the Router's sharedHosts`
	}
	if strings.HasPrefix(host, "*") { // keep the shell from expanding it
		host = "'" + host + "'"
	}
	return fmt.Sprintf(`use another host; if both namespaces are parts of one site, ask an administrator to run "skein router share %s %s"`, host, namespace)
}
