package networking

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// An AddressPool is a set of addresses reserved for Services. The cluster moves them between its
// nodes.
type AddressPool struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              AddressPoolSpec   `json:"spec"`
	Status            AddressPoolStatus `json:"status"`
}

// AddressPoolSpec lists the addresses.
type AddressPoolSpec struct {
	// Addresses holds single addresses ("192.0.2.7"), ranges ("192.0.2.50-59") and CIDR blocks
	// ("192.0.2.64/28").
	Addresses []string `json:"addresses"`
	// Provider is set if the addresses are moved by a provider instead of with ARP.
	Provider *AddressProvider `json:"provider,omitempty"`
	// Translated is set if the provider translates each address to one of the server's own addresses.
	// The router and the Services that use such an address then take their ports on every node.
	Translated bool `json:"translated,omitempty"`
}

// AddressPoolStatus records the allocation of the addresses.
type AddressPoolStatus struct {
	Uses []AddressUse `json:"uses,omitempty"`
	// Conflicts lists the addresses that a host outside the cluster was using when they were last
	// probed.
	Conflicts []AddressConflict `json:"conflicts,omitempty"`
	// Routes records where the provider routes the addresses that are in use.
	Routes []AddressRoute `json:"routes,omitempty"`
	// Paused is set by a restore. The leader does not call the provider of a paused pool.
	Paused bool `json:"paused,omitempty"`
}

// An AddressConflict is a pool address that is in use by a host outside the cluster.
type AddressConflict struct {
	Address   netip.Addr  `json:"address"`
	MAC       string      `json:"mac"` // the other host's MAC address
	FirstSeen metav1.Time `json:"firstSeen,omitzero"`
	Seen      metav1.Time `json:"seen"`
}

// String describes the conflict.
func (c AddressConflict) String() string {
	return fmt.Sprintf("%s is in use by another host (%s)", c.Address, c.MAC)
}

// AnnotationProbe turns off the ARP probes of a pool's addresses if it is "false". It is for
// networks whose router answers ARP for every address.
const AnnotationProbe = "skein.dev/probe"

// Probed reports whether nodes probe the addresses of a pool for conflicts.
func Probed(p *AddressPool) bool {
	return p.Spec.Provider == nil && p.Annotations[AnnotationProbe] != "false"
}

// UsedByRouter is the value of AddressUse.Service for the router's address.
const UsedByRouter = "router"

// AddressUser formats AddressUse.Service for a message.
func AddressUser(service string) string {
	if service == UsedByRouter {
		return "the router"
	}
	return "Service " + service
}

// An AddressUse is an address allocated to a Service or the router, and the node that announces it.
type AddressUse struct {
	Address netip.Addr `json:"address"`
	Service string     `json:"service"`        // namespace/name, or UsedByRouter
	Node    string     `json:"node,omitempty"` // empty if no node may announce it
	// Generation increases whenever the address is assigned to a node. It is never reset, even if
	// the Service or the pool is recreated, because nodes reject leases of earlier generations.
	Generation uint64 `json:"generation"`
	// Unverified is set until the node has probed the address and found no conflict. Until then
	// the address is not announced, and the Service does not show it.
	Unverified bool `json:"unverified,omitempty"`
}

// AddressPoolKind describes AddressPools.
func AddressPoolKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "AddressPool", APIVersion: kind.Group, Short: "pool", Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Immutable PodTemplate Scale Index RestoreStatus",
		Fields:  []schema.Rule{schema.Accept("spec.addresses", "spec.provider.type", "spec.provider.secret", "spec.translated"), schema.ClusterSets("status")},
	}, kind.Parts[AddressPool]{
		Columns: poolColumns, Validate: validatePool, Health: poolHealth, Explain: explainPool,
		Spec:   func(p *AddressPool) any { return &p.Spec },
		Status: func(next, old *AddressPool) { next.Status = old.Status },
	})
}

var poolColumns = []kind.ColumnOf[AddressPool]{
	kind.NameColumn[AddressPool](),
	{Name: "ADDRESSES", Cell: func(p *AddressPool, _ *kind.TableOptions) string { return strings.Join(p.Spec.Addresses, ",") }},
	{Name: "USED", Cell: func(p *AddressPool, _ *kind.TableOptions) string {
		return fmt.Sprintf("%d/%d", len(p.Status.Uses), len(PoolAddresses(p)))
	}},
	kind.AgeColumn[AddressPool](),
}

// poolHealth reports conflicts and routes. A conflict is a problem only if a Service has the address.
func poolHealth(p *AddressPool, _ func() []*corev1.Pod) kind.Health {
	var out kind.Health
	for _, c := range p.Status.Conflicts {
		i := slices.IndexFunc(p.Status.Uses, func(u AddressUse) bool { return u.Address == c.Address && !u.Unverified })
		if i < 0 {
			out.Notes = append(out.Notes, fmt.Sprintf("addresspool %s: %s and is skipped; remove it from the pool", p.Name, c))
			continue
		}
		user := "service " + p.Status.Uses[i].Service
		owner := "Service"
		if p.Status.Uses[i].Service == UsedByRouter {
			user = "router"
			owner = "Router"
		}
		out.Add("health",
			fmt.Sprintf("%s: %s, so requests may reach the wrong host; give that host or the %s a different address", user, c, owner))
	}
	routeHealth(p, &out)
	return out
}

// maxPool is the maximum number of addresses in a pool.
const maxPool = 4096

func validatePool(p *schema.Problems, pool *AddressPool) {
	if len(pool.Spec.Addresses) == 0 {
		p.Hint("spec.addresses", "list addresses that are unused on the network, such as [192.0.2.50-59]", "is required")
	}
	validateProvider(p, pool)
	seen := map[netip.Addr]bool{}
	for i, text := range pool.Spec.Addresses {
		path := schema.Indexed("spec.addresses", i)
		first, last, err := parseRange(text)
		if err != nil {
			p.Hint(path, "use a form such as 192.0.2.7, 192.0.2.50-59 or 192.0.2.64/28", "%q: %v", schema.Clip(text), err)
			continue
		}
		for _, end := range []netip.Addr{first, last} {
			if why := unusable(end); why != "" {
				p.Add(path, "%s is %s", end, why)
				break
			}
		}
		if n := count(first, last); n > maxPool {
			p.Add(path, "has %d addresses; the limit is %d", n, maxPool)
			continue
		}
		for a := first; a.Compare(last) <= 0; a = a.Next() {
			if seen[a] {
				p.Add(path, "duplicate address %s", a)
				break
			}
			seen[a] = true
		}
	}
}

// CheckAddresses validates the addresses of a pool and returns the first error.
func CheckAddresses(list []string, ranges Ranges) error {
	var p schema.Problems
	pool := &AddressPool{Spec: AddressPoolSpec{Addresses: list}}
	validatePool(&p, pool)
	ranges.validatePool(&p, pool)
	if len(p.List) == 0 {
		return nil
	}
	return errors.New(p.List[0].Msg)
}

// unusable returns why an address cannot be assigned to a Service, or "" if it can.
func unusable(a netip.Addr) string {
	switch {
	case a.IsLoopback():
		return "a loopback address"
	case a.IsLinkLocalUnicast():
		return "link-local"
	case a.IsMulticast() || a.As4()[0] >= 240:
		return "a multicast or reserved address"
	case a.As4()[0] == 0:
		return "not a host address"
	}
	return ""
}

func count(first, last netip.Addr) uint64 {
	return uint64(number(last)) - uint64(number(first)) + 1
}

// parseRange parses one entry of a pool.
func parseRange(text string) (first, last netip.Addr, err error) {
	text = strings.TrimSpace(text)
	if p, err := netip.ParsePrefix(text); err == nil {
		if !p.Addr().Is4() {
			return first, last, errNotIPv4
		}
		b := p.Masked().Addr().As4()
		end := binary.BigEndian.Uint32(b[:]) | uint32(1<<(32-p.Bits())-1)
		return p.Masked().Addr(), netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, end))), nil
	}
	from, to, isRange := strings.Cut(text, "-")
	if first, err = netip.ParseAddr(strings.TrimSpace(from)); err != nil {
		return first, last, errors.New("not an address or an address range")
	}
	if !first.Is4() {
		return first, last, errNotIPv4
	}
	if !isRange {
		return first, first, nil
	}
	to = strings.TrimSpace(to)
	if n, err := strconv.ParseUint(to, 10, 8); err == nil {
		b := first.As4()
		b[3] = byte(n)
		last = netip.AddrFrom4(b)
	} else if last, err = netip.ParseAddr(to); err != nil || !last.Is4() {
		return first, last, fmt.Errorf("%q is neither an IPv4 address nor its last octet", schema.Clip(to))
	}
	if last.Less(first) {
		return first, last, errors.New("the range ends before it starts")
	}
	return first, last, nil
}

var errNotIPv4 = errors.New("only IPv4 is supported")

// PoolAddresses returns a pool's addresses in allocation order.
func PoolAddresses(p *AddressPool) []netip.Addr {
	var out []netip.Addr
	for _, text := range p.Spec.Addresses {
		first, last, err := parseRange(text)
		for a := first; err == nil && a.Compare(last) <= 0 && len(out) < maxPool; a = a.Next() {
			out = append(out, a)
		}
	}
	return out
}

// DeepCopyObject implements runtime.Object.
func (p *AddressPool) DeepCopyObject() runtime.Object {
	out := *p
	p.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	out.Spec.Addresses = slices.Clone(p.Spec.Addresses)
	out.Status.Uses = slices.Clone(p.Status.Uses)
	out.Status.Conflicts = slices.Clone(p.Status.Conflicts)
	if p.Spec.Provider != nil {
		provider := *p.Spec.Provider
		out.Spec.Provider = &provider
	}
	out.Status.Routes = slices.Clone(p.Status.Routes)
	for i := range out.Status.Routes {
		out.Status.Routes[i].Unroutable = slices.Clone(p.Status.Routes[i].Unroutable)
		out.Status.Routes[i].Refused = slices.Clone(p.Status.Routes[i].Refused)
	}
	return &out
}
