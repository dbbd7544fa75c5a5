package networking

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// PodCIDRBits is the prefix length of a node's Pod address block, which holds 254 addresses.
const PodCIDRBits = 24

var (
	defaultPods     = netip.MustParsePrefix("10.64.0.0/12")
	defaultServices = netip.MustParsePrefix("10.96.0.0/16")

	// specialRanges cannot be routed like ordinary addresses, or have another use on every node.
	specialRanges = []netip.Prefix{
		netip.MustParsePrefix("0.0.0.0/8"), netip.MustParsePrefix("127.0.0.0/8"),
		netip.MustParsePrefix("169.254.0.0/16"), netip.MustParsePrefix("224.0.0.0/3"),
	}
)

// Ranges are the address ranges of a cluster's Pods and Services. They are chosen when the cluster
// is created and never change. The zero value has the default ranges. Ranges can be compared with
// ==.
type Ranges struct {
	pods, services netip.Prefix // zero for the default
}

// NewRanges validates a pair of ranges. A zero prefix selects the default.
func NewRanges(pods, services netip.Prefix) (Ranges, error) {
	var r Ranges
	if pods != defaultPods {
		r.pods = pods
	}
	if services != defaultServices {
		r.services = services
	}
	if err := CheckPodRange(r.Pods()); err != nil {
		return Ranges{}, fmt.Errorf("the Pod range %s %w", r.Pods(), err)
	}
	if err := CheckServiceRange(r.Services()); err != nil {
		return Ranges{}, fmt.Errorf("the Service range %s %w", r.Services(), err)
	}
	if r.Pods().Overlaps(r.Services()) {
		return Ranges{}, fmt.Errorf("the Pod range %s overlaps the Service range %s", r.Pods(), r.Services())
	}
	return r, nil
}

// CheckPodRange returns an error if p cannot be a Pod range. The error's text lacks a subject.
func CheckPodRange(p netip.Prefix) error { return checkRange(p, 8, 20) }

// CheckServiceRange is like CheckPodRange for a Service range. The range has at most 16 host bits,
// because the addresses of Compose replicas embed them.
func CheckServiceRange(p netip.Prefix) error { return checkRange(p, 16, 24) }

func checkRange(p netip.Prefix, minBits, maxBits int) error {
	switch {
	case !p.Addr().Is4():
		return errors.New("is not an IPv4 range")
	case p.Bits() < minBits || p.Bits() > maxBits:
		return fmt.Errorf("must have a prefix length from /%d to /%d", minBits, maxBits)
	case p != p.Masked():
		return fmt.Errorf("must start at its first address, as in %s", p.Masked())
	}
	if i := slices.IndexFunc(specialRanges, p.Overlaps); i >= 0 {
		return fmt.Errorf("overlaps the reserved range %s", specialRanges[i])
	}
	return nil
}

// Pods returns the range of Pod addresses.
func (r Ranges) Pods() netip.Prefix { return cmp.Or(r.pods, defaultPods) }

// Services returns the range of cluster IPs.
func (r Ranges) Services() netip.Prefix { return cmp.Or(r.services, defaultServices) }

// Contains reports whether addr is in either range.
func (r Ranges) Contains(addr netip.Addr) bool {
	return r.Pods().Contains(addr) || r.Services().Contains(addr)
}

// APIAddress returns the cluster IP of the API's Service, unless another Service had it first.
func (r Ranges) APIAddress() netip.Addr { return r.Services().Addr().Next() }

// ClusterIPs returns the number of cluster IPs. They exclude the range's first and last address.
func (r Ranges) ClusterIPs() uint32 { return 1<<(32-r.Services().Bits()) - 2 }

// ClusterIP returns the cluster IP with an index below ClusterIPs.
func (r Ranges) ClusterIP(index uint32) netip.Addr { return offset(r.Services().Addr(), index+1) }

// Blocks returns the number of Pod address blocks that can be assigned to nodes. The blocks after
// these hold one address for each block of the range, for the network self-test.
func (r Ranges) Blocks() uint32 {
	all := uint32(1) << (PodCIDRBits - r.Pods().Bits())
	return all - max(1, all>>(32-PodCIDRBits))
}

// Block returns the Pod address block with an index below Blocks.
func (r Ranges) Block(index uint32) netip.Prefix {
	return netip.PrefixFrom(offset(r.Pods().Addr(), index<<(32-PodCIDRBits)), PodCIDRBits)
}

// ProbeAddresses returns the addresses of a node's two self-test namespaces, given the node's first
// block. The primary address is routed like a Pod address. The secondary address is in no node's
// block, and other nodes always reach it through VXLAN.
func (r Ranges) ProbeAddresses(block netip.Prefix) (primary, secondary netip.Addr) {
	index := (number(block.Addr()) - number(r.Pods().Addr())) >> (32 - PodCIDRBits)
	return LastAddress(block), offset(r.Block(r.Blocks()).Addr(), index)
}

// LastAddress returns the last address of a Pod address block. It is never assigned to a Pod.
func LastAddress(block netip.Prefix) netip.Addr {
	return offset(block.Masked().Addr(), 1<<(32-PodCIDRBits)-1)
}

func number(a netip.Addr) uint32 {
	b := a.As4()
	return binary.BigEndian.Uint32(b[:])
}

func offset(a netip.Addr, n uint32) netip.Addr {
	return netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, number(a)+n)))
}

// IsClusterIP reports whether a Service can have addr as its cluster IP.
func (r Ranges) IsClusterIP(addr netip.Addr) bool {
	return r.Services().Contains(addr) && addr != r.Services().Addr()
}

// Validate returns the addresses of an object that conflict with the ranges. The object must have
// passed its kind's validation, which does not depend on the cluster.
func (r Ranges) Validate(obj kind.Object) []schema.Problem {
	var p schema.Problems
	switch o := obj.(type) {
	case *corev1.Service:
		r.validateService(&p, o)
	case *AddressPool:
		r.validatePool(&p, o)
	case *discoveryv1.EndpointSlice:
		for i := range o.Endpoints {
			for j, text := range o.Endpoints[i].Addresses {
				r.validateEndpoint(&p, text, schema.Indexed(schema.Indexed("endpoints", i)+".addresses", j))
			}
		}
	case *Endpoints:
		for i := range o.Subsets {
			at := schema.Indexed("subsets", i)
			for j, a := range o.Subsets[i].Addresses {
				r.validateEndpoint(&p, a.IP, schema.Indexed(at+".addresses", j)+".ip")
			}
			for j, a := range o.Subsets[i].NotReadyAddresses {
				r.validateEndpoint(&p, a.IP, schema.Indexed(at+".notReadyAddresses", j)+".ip")
			}
		}
	}
	return p.List
}

func (r Ranges) validateService(p *schema.Problems, s *corev1.Service) {
	if addr, err := netip.ParseAddr(s.Spec.ClusterIP); err == nil && !r.IsClusterIP(addr) {
		p.Hint("spec.clusterIP", "omit it to let the cluster choose one", "%q is not an address in %s", s.Spec.ClusterIP, r.Services())
	}
	if !AllPorts(s) {
		return
	}
	networks, _ := Memberships(s) // validated
	for _, name := range slices.Sorted(maps.Keys(networks)) {
		if addr := networks[name].Addr; r.Contains(addr) {
			p.Hint(schema.Keyed("metadata.annotations", AnnotationNetworkAddresses), fmt.Sprintf("choose an ipv4_address outside %s and %s", r.Pods(), r.Services()),
				"%s is reserved for the cluster's Pods and Services", addr)
		}
	}
}

func (r Ranges) validatePool(p *schema.Problems, pool *AddressPool) {
	for i, text := range pool.Spec.Addresses {
		first, last, _ := parseRange(text) // validated
		for _, reserved := range []struct {
			netip.Prefix
			name string
		}{{r.Services(), "the cluster's internal Service range"}, {r.Pods(), "the Pod range"}} {
			a := first
			if first.Less(reserved.Addr()) {
				a = reserved.Addr()
			}
			if reserved.Contains(a) && !last.Less(a) {
				p.Add(schema.Indexed("spec.addresses", i), "%s is in %s", a, reserved.name)
			}
		}
	}
}

func (r Ranges) validateEndpoint(p *schema.Problems, text, at string) {
	if a, err := netip.ParseAddr(text); err == nil && r.Services().Contains(a) {
		p.Hint(at, "to reach another Service, use its backend addresses or its DNS name", "%s is in the Service range", a)
	}
}
