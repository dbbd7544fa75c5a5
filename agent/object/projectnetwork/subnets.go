package projectnetwork

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/internal/project/composenet"
)

// A Scope is a network within which the addresses of services are unique.
type Scope struct {
	Network string
	// Copy is the namespace of a copy of a project, and otherwise empty. A copy has its own addresses on each
	// network, because its configuration names those of the original.
	Copy string
}

// ScopeOf returns the Scope of a namespace's services on a network.
func ScopeOf(network, namespace string, isCopy bool) Scope {
	if isCopy {
		return Scope{Network: network, Copy: namespace}
	}
	return Scope{Network: network}
}

// A Subnet is the range of addresses of a Scope.
type Subnet struct {
	Prefix   netip.Prefix
	Gateway  netip.Addr
	Internal bool
	Reserved []netip.Addr // by Docker's containers
	Node     string       // whose host reaches the addresses; empty unless the network has moved from Docker
}

// Subnets returns the subnet of each Scope that has one. A DockerNetwork takes precedence, and then the
// declaration of the oldest project.
func Subnets(projects []*ProjectNetwork, docker []*DockerNetwork, isCopy func(namespace string) bool) map[Scope]Subnet {
	out := map[Scope]Subnet{}
	for _, d := range docker {
		if spec := &d.Spec; spec.Subnet.IsValid() && spec.Name != composenet.DefaultBridge {
			out[Scope{Network: spec.Name}] = Subnet{Prefix: spec.Subnet, Gateway: spec.Gateway, Internal: spec.Internal, Reserved: spec.Reserved, Node: spec.Node}
		}
	}

	byAge := slices.SortedFunc(slices.Values(projects), func(a, b *ProjectNetwork) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Namespace, b.Namespace))
	})
	for _, p := range byAge {
		for _, n := range p.Spec.Networks {
			scope := ScopeOf(n.Name, p.Namespace, isCopy(p.Namespace))
			if _, known := out[scope]; !known && n.Subnet.IsValid() {
				out[scope] = Subnet{Prefix: n.Subnet, Gateway: n.Gateway}
			}
		}
	}
	return out
}

// InUse returns the networks of a node's Docker engine that serve any of the projects.
func InUse(docker []*DockerNetwork, projects []*ProjectNetwork, node string) []composenet.Docker {
	names := map[string]bool{}
	for _, p := range projects {
		for _, n := range p.Spec.Networks {
			names[n.Name] = true
		}
		if origin := p.Spec.Origin; origin != nil && origin.Node == node {
			names[composenet.DefaultBridge] = true
		}
	}

	var used []composenet.Docker
	for _, d := range docker {
		if d.Spec.Node == node && names[d.Spec.Name] {
			used = append(used, d.Spec)
		}
	}
	return used
}
