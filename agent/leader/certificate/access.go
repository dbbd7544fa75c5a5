package certificate

import (
	"fmt"
	"strings"

	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

// addAccess sets the access of the targets that order from an ACME CA.
func (m *Manager) addAccess(targets map[string]target, sites map[state.Key]siteRequest) {
	all := zones.List(m.Store)
	namespaces := requesters(sites)
	fingerprints := map[string]string{"": ""} // by namespace
	for host, t := range targets {
		if t.issuer != ingress.IssuerACME {
			continue
		}
		namespace := namespaces[host]
		if _, ok := fingerprints[namespace]; !ok {
			var b strings.Builder
			for _, z := range all {
				if usable(z, namespace) {
					fmt.Fprintln(&b, z.Name, z.Spec, m.version(zones.SecretKey(z)))
				}
			}
			fingerprints[namespace] = b.String()
		}
		t.access = access{namespace, fingerprints[namespace], m.version(secretKey(t.binding.SecretName))}
		targets[host] = t
	}
}

func usable(z *dnszone.DNSZone, namespace string) bool {
	return z != nil && namespace != "" && !z.Spec.Deleting && zones.Allows(z, namespace)
}

// requesters returns, by host, the namespace on whose behalf a certificate is ordered.
//
// Ownership of hosts is only enforced on ports 80 and 443. A Gateway with ports of its own can name
// any host, so it has no access to zones if another namespace owns that host, a wildcard that
// matches it, or a host that it matches.
func requesters(sites map[state.Key]siteRequest) map[string]string {
	out := map[string]string{}
	scoped := map[string]string{}
	for _, s := range sites {
		if s.issuer != "" && !s.scoped {
			out[s.host] = s.owner
		}
	}
	for _, s := range sites {
		if _, ok := out[s.host]; ok || s.issuer == "" {
			continue
		}
		if other, ok := scoped[s.host]; !ok || s.owner < other {
			scoped[s.host] = s.owner
		}
	}
	for host, namespace := range scoped {
		out[host] = namespace
		for _, s := range sites {
			overlaps := s.host == host || isWildcard(host) && ingress.Wildcard(s.host) == host || isWildcard(s.host) && ingress.Wildcard(host) == s.host
			if overlaps && !s.scoped && s.owner != namespace {
				delete(out, host)
			}
		}
	}
	return out
}
