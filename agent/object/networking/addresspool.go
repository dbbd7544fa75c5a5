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

// An AddressPool is addresses for Services, which the cluster has to itself: they move between
// its nodes.
type AddressPool struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              AddressPoolSpec   `json:"spec"`
	Status            AddressPoolStatus `json:"status"`
}

// AddressPoolSpec lists the addresses.
type AddressPoolSpec struct {
	// Addresses are single ones, "192.0.2.7", from one to another, "192.0.2.50-59", and ranges
	// like "192.0.2.64/28".
	Addresses []string `json:"addresses"`
}

// AddressPoolStatus says who has which of them.
type AddressPoolStatus struct {
	Uses []AddressUse `json:"uses,omitempty"`
	// Conflicts lists the addresses that another host answered for when they were last probed.
	Conflicts []AddressConflict `json:"conflicts,omitempty"`
}

// An AddressConflict is an address of a pool that a host outside the cluster uses.
type AddressConflict struct {
	Address   netip.Addr  `json:"address"`
	MAC       string      `json:"mac"` // of that host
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
func Probed(p *AddressPool) bool { return p.Annotations[AnnotationProbe] != "false" }

// An AddressUse is an address that a Service has, and the node that answers there.
type AddressUse struct {
	Address netip.Addr `json:"address"`
	Service string     `json:"service"`        // namespace/name
	Node    string     `json:"node,omitempty"` // empty: none may
	// Generation increases whenever the address is given to a node. It never restarts, even if the
	// Service or the pool is recreated, because nodes reject leases of earlier generations.
	Generation uint64 `json:"generation"`
	// Unverified is set until the node has probed the address and found no conflict. Until then
	// the address is not announced, and the Service does not show it.
	Unverified bool `json:"unverified,omitempty"`
}

// AddressPoolKind describes AddressPools.
func AddressPoolKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "AddressPool", APIVersion: kind.Group, Short: "pool", Manifest: true, Since: FormatLoadBalancer,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Immutable PodTemplate Scale Index RestoreStatus Explain",
		Fields:  []schema.Rule{schema.Accept("spec.addresses"), schema.ClusterSets("status")},
	}, kind.Parts[AddressPool]{
		Columns: poolColumns, Validate: validatePool, Health: poolHealth,
		Spec:   func(p *AddressPool) any { return &p.Spec },
		Status: func(next, old *AddressPool) { next.Status = old.Status },
	})
}

var poolColumns = []kind.ColumnOf[AddressPool]{
	{Name: "NAME", Cell: func(p *AddressPool, _ *kind.TableOptions) string { return p.Name }},
	{Name: "ADDRESSES", Cell: func(p *AddressPool, _ *kind.TableOptions) string { return strings.Join(p.Spec.Addresses, ",") }},
	{Name: "USED", Cell: func(p *AddressPool, _ *kind.TableOptions) string {
		return fmt.Sprintf("%d/%d", len(p.Status.Uses), len(PoolAddresses(p)))
	}},
	{Name: kind.ColumnAge, Cell: func(p *AddressPool, _ *kind.TableOptions) string { return kind.Stamp(p.CreationTimestamp.Time) }},
}

// poolHealth reports conflicts. A conflict is a problem only if a Service has the address.
func poolHealth(p *AddressPool, _ func() []*corev1.Pod) kind.Health {
	var out kind.Health
	for _, c := range p.Status.Conflicts {
		i := slices.IndexFunc(p.Status.Uses, func(u AddressUse) bool { return u.Address == c.Address && !u.Unverified })
		if i < 0 {
			out.Notes = append(out.Notes, fmt.Sprintf("addresspool %s: %s and is skipped; remove it from the pool", p.Name, c))
			continue
		}
		out.Problems = append(out.Problems, fmt.Sprintf("service %s: %s, which may receive its requests; change the address of the host or of the Service", p.Status.Uses[i].Service, c))
	}
	return out
}

// maxPool bounds the addresses of one pool.
const maxPool = 4096

func validatePool(p *schema.Problems, pool *AddressPool) {
	if len(pool.Spec.Addresses) == 0 {
		p.Hint("spec.addresses", "write addresses that nobody else in the network has: [192.0.2.50-59]", "is missing")
	}
	seen := map[netip.Addr]bool{}
	for i, text := range pool.Spec.Addresses {
		at := schema.Indexed("spec.addresses", i)
		first, last, err := parseRange(text)
		if err != nil {
			p.Hint(at, "write 192.0.2.7, 192.0.2.50-59 or 192.0.2.64/28", "%q: %v", schema.Clip(text), err)
			continue
		}
		for _, end := range []netip.Addr{first, last} {
			if why := unusable(end); why != "" {
				p.Add(at, "%s is %s", end, why)
				break
			}
		}
		if n := count(first, last); n > maxPool {
			p.Add(at, "%d addresses are more than %d", n, maxPool)
			continue
		}
		for a := first; a.Compare(last) <= 0; a = a.Next() {
			if seen[a] {
				p.Add(at, "%s is there twice", a)
				break
			}
			seen[a] = true
		}
	}
}

// CheckAddresses says what is wrong with the addresses of a pool, in the order in which they are
// given.
func CheckAddresses(list []string) error {
	var p schema.Problems
	validatePool(&p, &AddressPool{Spec: AddressPoolSpec{Addresses: list}})
	if len(p.List) == 0 {
		return nil
	}
	return errors.New(p.List[0].Msg)
}

// unusable says why no Service may have an address, empty if it may.
func unusable(a netip.Addr) string {
	switch {
	case ServiceRange.Contains(a):
		return "among the addresses of Services inside the cluster"
	case PodRange.Contains(a):
		return "among the addresses of Pods"
	case a.IsLoopback():
		return "of the loopback"
	case a.IsLinkLocalUnicast():
		return "link-local"
	case a.IsMulticast() || a.As4()[0] >= 240:
		return "of no single machine"
	case a.As4()[0] == 0:
		return "no machine's"
	}
	return ""
}

func count(first, last netip.Addr) uint64 {
	a, b := first.As4(), last.As4()
	return uint64(binary.BigEndian.Uint32(b[:])) - uint64(binary.BigEndian.Uint32(a[:])) + 1
}

// parseRange reads one entry of a pool.
func parseRange(text string) (first, last netip.Addr, err error) {
	text = strings.TrimSpace(text)
	if p, err := netip.ParsePrefix(text); err == nil {
		if !p.Addr().Is4() {
			return first, last, errNotIPv4
		}
		b := p.Masked().Addr().As4()
		end := binary.BigEndian.Uint32(b[:]) | uint32(1<<(32-p.Bits())-1) //nolint:gosec // of a prefix of IPv4
		return p.Masked().Addr(), netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, end))), nil
	}
	from, to, ranged := strings.Cut(text, "-")
	if first, err = netip.ParseAddr(strings.TrimSpace(from)); err != nil {
		return first, last, errors.New("is no address, and no range of them")
	}
	if !first.Is4() {
		return first, last, errNotIPv4
	}
	if !ranged {
		return first, first, nil
	}
	to = strings.TrimSpace(to)
	if n, err := strconv.ParseUint(to, 10, 8); err == nil {
		b := first.As4()
		b[3] = byte(n)
		last = netip.AddrFrom4(b)
	} else if last, err = netip.ParseAddr(to); err != nil || !last.Is4() {
		return first, last, fmt.Errorf("%q is no address of IPv4, and no last part of one", schema.Clip(to))
	}
	if last.Less(first) {
		return first, last, errors.New("ends before it begins")
	}
	return first, last, nil
}

var errNotIPv4 = errors.New("the cluster's addresses are IPv4")

// PoolAddresses are the addresses of a pool, in the order in which they are given out.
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

// DeepCopyObject makes it an object of Kubernetes' libraries.
func (p *AddressPool) DeepCopyObject() runtime.Object {
	out := *p
	p.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	out.Spec.Addresses, out.Status.Uses = slices.Clone(p.Spec.Addresses), slices.Clone(p.Status.Uses)
	out.Status.Conflicts = slices.Clone(p.Status.Conflicts)
	return &out
}
