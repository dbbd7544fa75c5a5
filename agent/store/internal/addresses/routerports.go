package addresses

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// routerOwner is the ownerName of the Router.
const routerOwner = "the router"

// RouterAlternatives is appended to a hint that suggests using a different port.
const RouterAlternatives = ", put the application behind the router with an Ingress, or " + routernet.MoveRouter

// MovesRouter reports whether manifests give the router an address that frees its ports on the nodes.
func MovesRouter(rows *state.Store, manifests []manifest.Manifest) bool {
	for i := range manifests {
		r, ok := manifests[i].Object.(*ingress.Router)
		if !ok {
			continue
		}

		addr := routernet.RequestedAddress(&r.Spec)
		for _, p := range PoolsIn(manifests) {
			if slices.Contains(networking.PoolAddresses(p), addr) {
				return !p.Spec.Translated
			}
		}
		return routernet.FreesPorts(rows, addr)
	}
	return false
}

// routerHolds reports whether the router uses a port that svc requests on the nodes. It returns
// false if svc already has the port or is first in line for it.
func (a *Allocator) routerHolds(svc *corev1.Service, port int32, protocol corev1.Protocol) bool {
	if !routernet.IsPort(port, protocol) || a.routerYields {
		return false
	}
	number := uint16(port)
	if row, ok := a.store().Get(object.KeyOf(svc)); ok {
		old, err := object.Decode[corev1.Service](row)
		if err == nil && slices.ContainsFunc(routernet.ServiceConflicts(old, false), func(c routernet.Conflict) bool { return c.Port == number }) {
			return false
		}
	}
	return routernet.Holds(a.store(), number, nil)
}

// waitsForRouter reports whether a Service must wait for the router to release a port.
func (a *Allocator) waitsForRouter(svc *corev1.Service, p *corev1.ServicePort) bool {
	return a.behindRouter[object.KeyOf(svc)] && routernet.IsPort(p.Port, p.Protocol) || a.routerHolds(svc, p.Port, p.Protocol)
}

// RestoreRouterPorts gives the router's ports to their owners in the backup, whether or not the
// restored Ingresses have started the router yet. The router keeps them if it serves other Ingresses.
func (a *Allocator) RestoreRouterPorts(saved []*manifest.Saved, claims *request.ClaimRestorer) {
	a.behindRouter = map[state.Key]bool{}
	for _, item := range saved {
		if svc, ok := item.Original().(*corev1.Service); ok {
			a.behindRouter[item.Key()] = networking.AwaitsRouter(svc)
		}
	}
	a.routerYields = len(a.behindRouter) > 0 &&
		!slices.ContainsFunc(claims.Resolver.Accepted(), func(key state.Key) bool { return !claims.Restored[key] })
}

// ReserveRouterAddress rejects an address that is not in an AddressPool or that a Service uses.
func (a *Allocator) ReserveRouterAddress(r *ingress.Router) error {
	addr := routernet.RequestedAddress(&r.Spec)
	if !addr.IsValid() || slices.Contains(a.allocated.held[object.KeyOf(r)].keys, externalKey(addr.String())) {
		return nil
	}
	unavailable := func(hint, why string) error {
		return reject.WithField("spec.address", reject.Errorf(reject.Refused, hint, "address %s %s%s", addr, why, reject.NothingChanged))
	}
	const otherAddress = `choose a free address; run "skein describe addresspools" to see which are in use`
	if owner := a.owner(externalKey(addr.String()), routerOwner); owner != "" {
		return unavailable(otherAddress, "is already used by "+owner)
	}
	pools, err := a.pools()
	if err != nil {
		return err
	}
	if pools[addr] == "" {
		return unavailable(`add the address to an AddressPool first; run "skein get addresspools" to list the pools`, "is not in any AddressPool")
	}
	usage, err := a.reservedFor(addr)
	if err != nil {
		return err
	}
	if usage != "" {
		return unavailable(otherAddress, "is "+usage)
	}
	a.pending[externalKey(addr.String())] = routerOwner
	return nil
}

// reservedFor returns the purpose for which addr is reserved in the nodes' networks, or "" if it is
// not reserved.
func (a *Allocator) reservedFor(addr netip.Addr) (string, error) {
	var nodes []*corev1.Node
	for _, row := range a.store().List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return "", err
		}
		nodes = append(nodes, n)
	}
	return networking.ReservedAddresses(nodes)[addr], nil
}
