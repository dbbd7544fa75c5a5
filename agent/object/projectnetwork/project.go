// Package projectnetwork defines the kinds ProjectNetwork and DockerNetwork. See DESIGN.md.
package projectnetwork

import (
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// Format is the stored format that introduced both kinds.
const Format = 17

// maxEntries limits each list of a spec, because every node stores it.
const maxEntries = 4096

// A ProjectNetwork describes the network of the Compose project in its namespace.
type ProjectNetwork struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              composenet.ProjectSpec   `json:"spec"`
	Status            composenet.ProjectStatus `json:"status"`
}

// ProjectKind describes ProjectNetworks.
func ProjectKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: composenet.ProjectKind, APIVersion: kind.Group, Namespaced: true, Manifest: true, Since: Format,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Immutable PodTemplate Scale Index Health Explain",
		Fields: []schema.Rule{
			schema.Accept("spec.isolated", "spec.ipv6", "spec.clusterAddresses"),
			schema.Accept("spec.networks.name", "spec.networks.subnet", "spec.networks.gateway", "spec.networks.addresses"),
			schema.Accept("spec.origin.node", "spec.origin.hostGateway", "spec.origin.relayed"),
			schema.Accept("spec.origin.restrictedPorts.port", "spec.origin.restrictedPorts.protocol"),
			schema.AcceptAll("spec.inherited"),
			schema.ClusterSets("status"),
		},
	}, kind.Parts[ProjectNetwork]{
		Columns: projectColumns, Validate: validateProject,
		Spec:   func(p *ProjectNetwork) any { return &p.Spec },
		Status: func(next, old *ProjectNetwork) { next.Status = old.Status },
		// Configuration files may name the addresses of services, but not those of Pods.
		RestoreStatus: func(next, saved *ProjectNetwork) {
			next.Status = composenet.ProjectStatus{Addresses: saved.Status.Addresses}
		},
	})
}

var projectColumns = []kind.ColumnOf[ProjectNetwork]{
	kind.NameColumn[ProjectNetwork](),
	{Name: "ISOLATED", Cell: func(p *ProjectNetwork, _ *kind.TableOptions) string { return strconv.FormatBool(p.Spec.Isolated) }},
	{Name: "NETWORKS", Cell: func(p *ProjectNetwork, _ *kind.TableOptions) string {
		var names []string
		for _, n := range p.Spec.Networks {
			names = append(names, n.Name)
		}
		return kind.OrNone(strings.Join(names, ","))
	}},
	kind.AgeColumn[ProjectNetwork](),
}

func validateProject(p *schema.Problems, obj *ProjectNetwork) {
	if obj.Name != composenet.ProjectName {
		p.Add("metadata.name", "must be %q, because a namespace has one project", composenet.ProjectName)
	}
	if obj.Spec.Origin != nil {
		validateOrigin(p, obj.Spec.Origin)
	}
	if len(obj.Spec.Inherited) > maxEntries { // admission checks the values, once they are in a Pod template
		p.Add("spec.inherited", "must have at most %d entries", maxEntries)
	}
	if len(obj.Spec.Networks) > maxEntries {
		p.Add("spec.networks", "must have at most %d entries", maxEntries)
		return
	}

	seen := map[string]bool{}
	for i, n := range obj.Spec.Networks {
		at := schema.Indexed("spec.networks", i)
		validateNetworkName(p, at+".name", n.Name)
		if seen[n.Name] {
			p.Add(at+".name", "%q is listed twice", schema.Clip(n.Name))
		}
		seen[n.Name] = true

		validateSubnet(p, at, n.Subnet, n.Gateway)
		validateAddresses(p, at+".addresses", n.Addresses)
	}
}

func validateOrigin(p *schema.Problems, o *composenet.Origin) {
	p.Each("spec.origin.node", o.Node, validation.IsDNS1123Subdomain(o.Node))
	if o.HostGateway.IsValid() && !isUnicast(o.HostGateway) {
		p.Add("spec.origin.hostGateway", "must be a unicast IPv4 address")
	}
	if len(o.RestrictedPorts) > maxEntries {
		p.Add("spec.origin.restrictedPorts", "must have at most %d entries", maxEntries)
		return
	}

	for i, port := range o.RestrictedPorts {
		at := schema.Indexed("spec.origin.restrictedPorts", i)
		p.Between(at+".port", int64(port.Number), 1, 65535)
		p.OneOf(at+".protocol", port.Protocol, string(corev1.ProtocolTCP), string(corev1.ProtocolUDP))
	}
}

func validateNetworkName(p *schema.Problems, at, name string) {
	if !podspec.IsComposeName(name) {
		p.Add(at, "%q is not the name of a network", schema.Clip(name))
	}
}

func validateAddresses(p *schema.Problems, at string, addresses map[string]netip.Addr) {
	if len(addresses) > maxEntries {
		p.Add(at, "must have at most %d entries", maxEntries)
		return
	}
	for _, service := range slices.Sorted(maps.Keys(addresses)) {
		if !isUnicast(addresses[service]) {
			p.Add(schema.Keyed(at, service), "must be a unicast IPv4 address")
		}
	}
}

// validateSubnet checks the fields subnet and gateway of the object at a path.
func validateSubnet(p *schema.Problems, at string, subnet netip.Prefix, gateway netip.Addr) {
	const minBits, maxBits = 8, 30
	switch {
	case !subnet.IsValid() && gateway.IsValid():
		p.Add(at+".gateway", "requires a subnet")
	case !subnet.IsValid():
	case !isUnicast(subnet.Addr()) || reserved.Overlaps(subnet):
		p.Add(at+".subnet", "%s is not a range of unicast IPv4 addresses", subnet)
	case subnet.Bits() < minBits || subnet.Bits() > maxBits:
		p.Add(at+".subnet", "%s must have a prefix length from /%d to /%d", subnet, minBits, maxBits)
	case subnet != subnet.Masked():
		p.Add(at+".subnet", "must start at its first address, as in %s", subnet.Masked())
	case !subnet.Contains(gateway):
		p.Add(at+".gateway", "must be an address in %s", subnet)
	}
}

// reserved is the range whose addresses nodes translate.
var reserved = netip.MustParsePrefix("240.0.0.0/4")

func isUnicast(addr netip.Addr) bool { return addr.Is4() && addr.IsGlobalUnicast() }

// UsesSubnets reports whether the project's Pods see the addresses that services have in subnets. p may
// be nil.
func (p *ProjectNetwork) UsesSubnets() bool {
	return p != nil && p.Spec.Isolated && !p.Spec.ClusterAddresses
}

// DeepCopyObject implements runtime.Object.
func (p *ProjectNetwork) DeepCopyObject() runtime.Object {
	out := *p
	p.ObjectMeta.DeepCopyInto(&out.ObjectMeta)

	if p.Spec.IPv6 != nil {
		out.Spec.IPv6 = new(*p.Spec.IPv6)
	}
	out.Spec.Networks = slices.Clone(p.Spec.Networks)
	for i, n := range out.Spec.Networks {
		out.Spec.Networks[i].Addresses = maps.Clone(n.Addresses)
	}
	if p.Spec.Origin != nil {
		out.Spec.Origin = new(*p.Spec.Origin)
		out.Spec.Origin.RestrictedPorts = slices.Clone(p.Spec.Origin.RestrictedPorts)
	}
	out.Spec.Inherited = maps.Clone(p.Spec.Inherited)
	for service, inherited := range out.Spec.Inherited {
		out.Spec.Inherited[service] = inherited.Clone()
	}

	out.Status.Addresses = slices.Clone(p.Status.Addresses)
	out.Status.ForeignClients = slices.Clone(p.Status.ForeignClients)
	out.Status.Members = slices.Clone(p.Status.Members)
	for i, m := range out.Status.Members {
		out.Status.Members[i].Networks = slices.Clone(m.Networks)
		out.Status.Members[i].Pods = slices.Clone(m.Pods)
	}
	return &out
}
