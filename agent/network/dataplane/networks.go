package dataplane

import (
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/networking"
)

const (
	// networksTTL is how long the subnets and gateways are cached while no link changes.
	networksTTL = time.Minute
	// maxNetworks limits the subnets and gateways in a node's status.
	maxNetworks = 64
)

// hostNetworks lists this host's subnets and gateways, so that pools do not allocate the addresses
// that these reserve.
type hostNetworks struct {
	host   Floating // nil if pool addresses are not supported
	ranges networking.Ranges
	log    *slog.Logger

	mu     sync.Mutex
	cached []corev1.NodeAddress
	readAt time.Time
}

func (h *hostNetworks) invalidate() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.readAt = time.Time{}
}

func (h *hostNetworks) list() []corev1.NodeAddress {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.host != nil && time.Since(h.readAt) >= networksTTL {
		if list, err := readNetworks(h.host, h.ranges); err != nil {
			h.log.Debug("cannot list subnets and gateways", "err", err)
		} else {
			h.cached = list
			h.readAt = time.Now()
		}
	}
	return slices.Clone(h.cached)
}

func readNetworks(host Floating, ranges networking.Ranges) ([]corev1.NodeAddress, error) {
	subnets, err := host.Subnets()
	if err != nil {
		return nil, err
	}
	gateways, err := host.Gateways(ranges.Pods())
	if err != nil {
		return nil, err
	}
	var out []corev1.NodeAddress
	add := func(t corev1.NodeAddressType, p netip.Prefix) {
		// A pool cannot contain these addresses anyway.
		if a := p.Addr(); !ranges.Contains(a) && !a.IsLinkLocalUnicast() {
			out = append(out, corev1.NodeAddress{Type: t, Address: p.String()})
		}
	}
	for _, p := range subnets {
		add(networking.AddressSubnet, p)
	}
	for _, addr := range gateways {
		add(networking.AddressGateway, netip.PrefixFrom(addr, 32))
	}
	out = out[:min(len(out), maxNetworks)]
	slices.SortFunc(out, func(a, b corev1.NodeAddress) int {
		return strings.Compare(string(a.Type)+a.Address, string(b.Type)+b.Address)
	})
	return slices.Compact(out), nil
}
