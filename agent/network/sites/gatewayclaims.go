package sites

import (
	"fmt"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// The limits on a Gateway's claims keep their annotation well below the limit for annotations.
const (
	maxGatewayHosts = 1000
	maxClaimBytes   = 128 << 10
	claimOverhead   = len(`"":"2006-01-02T15:04:05.999999999Z",`)
)

// claimants returns the Ingresses and Gateways under a host index or a wildcard index. Only the
// recorded claims of Gateways count, so that admitting an Ingress does not need their routes.
func (r *Resolver) claimants(index string) []*entry {
	if r.gatewayClaims == nil {
		r.gatewayClaims = map[string][]*entry{}
		parsed := map[*state.Row]*entry{}
		for _, row := range r.store.List(builtin.Gateways, "", "") {
			e := r.parsedGateways[row]
			if e == nil {
				e = parseGateway(row)
			}
			parsed[row] = e
			for _, h := range e.hosts {
				r.indexGateway(ingress.HostIndex(h.Name), e)
				if wildcard := ingress.Wildcard(h.Name); wildcard != "" {
					r.indexGateway(ingress.WildcardIndex(wildcard), e)
				}
			}
		}
		r.parsedGateways = parsed
	}
	return append(r.list(index), r.gatewayClaims[index]...)
}

func (r *Resolver) indexGateway(index string, e *entry) {
	if list := r.gatewayClaims[index]; len(list) == 0 || list[len(list)-1] != e {
		r.gatewayClaims[index] = append(list, e)
	}
}

func parseGateway(row *state.Row) *entry {
	e := &entry{key: row.Key}
	var meta metav1.PartialObjectMetadata
	if object.DecodeCustom(row, &meta) != nil {
		return e
	}

	e.stamp = meta.CreationTimestamp.Time
	e.claims = ingress.ClaimsOf(&meta)
	if e.claims != nil {
		for _, name := range slices.Sorted(maps.Keys(e.claims.Hosts)) {
			e.hosts = append(e.hosts, ingress.Host{Name: name})
		}
	}
	return e
}

// GatewayClaims returns the claims that a Gateway should have, and whether they differ from the
// recorded ones. The claims are nil if the Gateway has no hosts on the shared ports. Unlike those of
// an Ingress, they list every host.
func (r *Resolver) GatewayClaims(g *gateway.Gateway) (claims *ingress.Claims, changed bool) {
	old := ingress.ClaimsOf(g.Object)
	if old == nil {
		old = &ingress.Claims{Created: r.now.UTC()}
	}
	claims = &ingress.Claims{Created: old.Created, Hosts: map[string]time.Time{}}
	size := 0
	added := []string{}
	for _, h := range g.Hosts {
		if since, had := old.Hosts[h.Name]; h.Scope == "" && had {
			claims.Hosts[h.Name] = since
			size = size + len(h.Name) + claimOverhead
		} else if h.Scope == "" {
			added = append(added, h.Name)
		}
	}
	for _, host := range added {
		size += len(host) + claimOverhead
		if len(claims.Hosts) >= maxGatewayHosts || size > maxClaimBytes {
			break
		}
		now := r.now.UTC()
		for _, o := range r.overlapping(host) {
			now = later(now, o.latest.Add(1))
		}
		claims.Hosts[host] = r.newClaim(host, g.Object.Namespace, now)
	}

	changed = !maps.Equal(claims.Hosts, old.Hosts)
	if len(claims.Hosts) == 0 {
		return nil, changed
	}
	return claims, changed
}

// unclaimed explains why a Gateway has no recorded claim on one of its hosts.
func (r *Resolver) unclaimed(h *gateway.Host) *gateway.Issue {
	pending, known := r.pendingClaims[h.Gateway]
	if !known {
		_, pending = r.GatewayClaims(h.Gateway)
		r.pendingClaims[h.Gateway] = pending
	}
	if pending {
		return &gateway.Issue{Reason: ReasonPending, Message: "the leader has not applied the latest change yet", Harmless: true}
	}
	return &gateway.Issue{Reason: ReasonTooManyHosts, Message: fmt.Sprintf(
		"the rules for %s are not used, because the Gateway has too many hosts; use a second Gateway", route.HostText(h.Name))}
}
