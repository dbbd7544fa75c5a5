package sites

import (
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
)

// RestoreGatewayClaims is like RestoreClaims, but for a Gateway, which must have the claims of its
// stored version. A saved claim that could take a host from an object outside the restore is left
// out, and the leader then records a new one.
func (r *Resolver) RestoreGatewayClaims(next object.Object, saved *ingress.Claims, restored map[state.Key]bool) (lost []string) {
	if saved == nil {
		return nil
	}
	claims := ingress.Claims{Created: saved.Created, Hosts: map[string]time.Time{}}
	if current := ingress.ClaimsOf(next); current != nil {
		maps.Copy(claims.Hosts, current.Hosts)
	}
	live := func(o *ownership) bool {
		return o.owner != nil && o.owner.key.Namespace != next.GetNamespace() && !restored[o.owner.key]
	}
	for _, host := range slices.Sorted(maps.Keys(saved.Hosts)) {
		if !slices.ContainsFunc(r.overlapping(host), live) {
			claims.Hosts[host] = saved.Hosts[host]
		} else if live(r.ownership(host)) && !r.Router().Shares(host, next.GetNamespace()) {
			lost = append(lost, host)
		}
	}
	if len(claims.Hosts) > 0 {
		kind.SetJSONAnnotation(next, ingress.AnnotationClaims, claims)
	}
	return lost
}
