package sites

import (
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// Shares returns the backends among which the router divides the requests of any kind of rule. The
// result is never empty: a rule without backends has one share without a Service.
func Shares(rule *route.Rule) []route.Share {
	if shares := slices.DeleteFunc(slices.Clone(rule.Shares), func(s route.Share) bool { return s.Weight <= 0 }); len(shares) > 0 {
		return shares
	}
	return []route.Share{{Target: route.Target{Namespace: rule.Namespace, Service: rule.Service, Port: rule.Port}, Weight: 1}}
}

// SplitHostKey is the inverse of route.HostKey.
func SplitHostKey(key string) (scope, host string) {
	i := strings.LastIndexByte(key, '/')
	return key[:max(i, 0)], key[i+1:]
}

// RoutedServices returns the Services that are backends of the routes on the router's Gateways.
func RoutedServices(store *state.Store, now time.Time) map[state.Key]bool {
	out := map[state.Key]bool{}
	for _, rt := range gateway.Load(store, nil, now, nil).Routes {
		for i := range rt.Rules {
			for target := range rt.Rules[i].Targets() {
				out[state.Key{Kind: object.KindService, Namespace: target.Namespace, Name: target.Service}] = true
			}
		}
	}
	return out
}

// GatewayObjectsFor returns the Gateways with a listener for a name, followed by the routes that
// list the name or a wildcard for it. The objects need not be served.
func (r *Resolver) GatewayObjectsFor(name string) (keys []state.Key) {
	matches := map[gatewayv1.Hostname]bool{}
	for host := range route.Hosts(name) {
		matches[gatewayv1.Hostname(host)] = true
	}
	for _, g := range r.Gateways().Gateways {
		if slices.ContainsFunc(g.Object.Spec.Listeners, func(l gatewayv1.Listener) bool { return l.Hostname == nil || matches[*l.Hostname] }) {
			keys = append(keys, g.Row.Key)
		}
	}
	for _, rt := range r.Gateways().Routes {
		var obj struct {
			metav1.ObjectMeta `json:"metadata"`
			Spec              struct {
				Hostnames []gatewayv1.Hostname `json:"hostnames"`
			} `json:"spec"`
		}
		if object.DecodeCustom(rt.Row, &obj) == nil && slices.ContainsFunc(obj.Spec.Hostnames, func(h gatewayv1.Hostname) bool { return matches[h] }) {
			keys = append(keys, rt.Row.Key)
		}
	}
	return keys
}
