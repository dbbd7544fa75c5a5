package dataplane

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/router"
)

// The agent resolves the hosts that the router connects to, so that the router only ever dials
// addresses that have been checked.
const (
	lookupTimeout  = 3 * time.Second
	lookupInterval = 30 * time.Second
	lookupRetry    = 5 * time.Second
)

// An outsideHost is the result of resolving the host of a route.OutsideHost. It is guarded by the
// DataPlane's mu.
type outsideHost struct {
	name     string
	started  bool
	resolved bool         // the first lookup has ended
	addrs    []netip.Addr // from the last lookup that got an answer
	local    []netip.Addr // the addresses of this node's interfaces
	err      error
}

// outsideBackend computes the router's view of one port of a host. The caller holds mu.
func (t *DataPlane) outsideBackend(key state.Key, name, port string) *router.Backend {
	h := t.backends.outside[key]
	if h == nil {
		h = &outsideHost{name: name}
		t.backends.outside[key] = h
		t.backends.outsideAdded.Notify()
	}
	return t.model.outsideBackend(key.Namespace, port, h)
}

// resolveOutsideHosts resolves each host for as long as the router uses it.
func (t *DataPlane) resolveOutsideHosts(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.backends.outsideAdded.C():
		}
		t.mu.Lock()
		for key, h := range t.backends.outside {
			if !h.started {
				h.started = true
				wg.Go(func() { t.resolveOutside(ctx, key, h) })
			}
		}
		t.mu.Unlock()
	}
}

func (t *DataPlane) resolveOutside(ctx context.Context, key state.Key, h *outsideHost) {
	for {
		addrs, local, err := lookupOutside(ctx, h.name)
		t.mu.Lock()
		if t.backends.watched[key] == nil || ctx.Err() != nil {
			delete(t.backends.outside, key)
			t.mu.Unlock()
			return
		}
		delay := lookupInterval
		h.resolved = true
		h.err = err
		if err != nil {
			delay = lookupRetry
		} else {
			h.addrs = addrs
			h.local = local
		}
		t.touchBackends(key)
		t.mu.Unlock()
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
		}
	}
}

// lookupOutside returns the IPv4 addresses of a host, and the addresses of this node.
func lookupOutside(ctx context.Context, name string) (addrs, local []netip.Addr, err error) {
	interfaces, err := net.InterfaceAddrs()
	if err != nil {
		return nil, nil, fmt.Errorf("list the node's addresses: %w", err)
	}
	for _, a := range interfaces {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			local = append(local, prefix.Addr())
		}
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	addrs, err = net.DefaultResolver.LookupNetIP(ctx, "ip4", name)
	if dnsErr, ok := errors.AsType[*net.DNSError](err); ok { // its text has a port that changes with every lookup
		err = errors.New("the node's DNS servers do not answer")
		if dnsErr.IsNotFound {
			err = errors.New("the name has no IPv4 address; for a Service, use NAME.NAMESPACE.svc.cluster.local")
		}
	}
	return addrs, local, err
}

// outsideBackend applies the rules for manually created endpoints to a host's addresses. It also
// excludes the cluster's own addresses: Pods and Services must be named, so that the permission of
// their namespace can be checked.
func (m *model) outsideBackend(namespace, port string, h *outsideHost) *router.Backend {
	b := &router.Backend{Outside: &router.Outside{Name: h.name, Pending: !h.resolved}}
	if h.err != nil && len(h.addrs) == 0 {
		b.Outside.Problem = h.err.Error()
	}
	own := slices.Concat(h.local, m.addresses())
	for _, p := range m.pools {
		for _, u := range p.Status.Uses {
			own = append(own, u.Address)
		}
	}
	access := routernet.NewAccess(namespace, slices.Collect(maps.Values(m.policies)), m.ranges)
	number, _ := strconv.ParseUint(port, 10, 16) // validated
	for _, addr := range h.addrs {
		addr = addr.Unmap()
		endpoint := netip.AddrPortFrom(addr, uint16(number))
		denial := access.Check(endpoint, false)
		switch {
		case slices.Contains(own, addr), m.ranges.Pods().Contains(addr), m.ranges.Services().Contains(addr):
			b.Outside.Problem = addr.String() + " is an address of a node, a Pod or a Service; name a Service, or a host that has an Ingress"
		case denial != nil && len(denial.Policies) == 0:
			b.Outside.Problem = addr.String() + " is a loopback, link-local or reserved address"
		case denial != nil:
			b.Outside.Elsewhere = true
			b.Outside.Problem = fmt.Sprintf("NetworkPolicy %s/%s does not allow connections to %s; add this rule to the policy's spec.egress: "+
				"{to: [{ipBlock: {cidr: %s/32}}], ports: [{port: %d}]}", denial.Policies[0].Namespace, denial.Policies[0].Name, endpoint, addr, number)
		default:
			b.Outside.Elsewhere = true
			b.Endpoints = append(b.Endpoints, endpoint)
		}
	}
	slices.SortFunc(b.Endpoints, netip.AddrPort.Compare)
	return b
}
