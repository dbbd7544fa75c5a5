package routing

import (
	"net/netip"

	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/runtime/router/process"
)

// Network decides where the router listens and where it connects from.
type Network interface {
	// Plan is called for every change of the router's configuration while Sites exist.
	Plan(spec ingress.RouterSpec) Plan
	// Changed returns a channel that is signaled or closed when the result of Plan may have
	// changed. It is called before Plan.
	Changed() <-chan struct{}
}

// A Plan holds the router's addresses on this node.
type Plan struct {
	Listeners []process.Listener
	Source    netip.Addr // see router.Settings
	// Conflicts explains why ports are missing from Listeners.
	Conflicts []string
	// Excluded explains why the router is not meant to listen on this node, if that is the case.
	Excluded string
}

// AllAddresses is a Network that listens on ports 80 and 443 of all IPv4 addresses.
type AllAddresses struct{}

// Plan returns the same Plan for every spec.
func (AllAddresses) Plan(ingress.RouterSpec) Plan {
	all := netip.IPv4Unspecified()
	return Plan{Listeners: []process.Listener{{Addr: netip.AddrPortFrom(all, 80)}, {Addr: netip.AddrPortFrom(all, 443), TLS: true}}}
}

// Changed returns nil.
func (AllAddresses) Changed() <-chan struct{} { return nil }
