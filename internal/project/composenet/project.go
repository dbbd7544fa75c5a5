// Package composenet defines the records that give the networks of Compose projects the properties that
// they have in Docker. The CLI converts files with them, and the cluster stores them as ProjectNetworks
// and DockerNetworks. They are outside the releases, so no undo changes them.
package composenet

import (
	"net/netip"
	"slices"
	"time"
)

const (
	// ProjectKind is the name of the kind that stores a Project.
	ProjectKind = "ProjectNetwork"
	// ProjectName is the name of a namespace's only ProjectNetwork.
	ProjectName = "project"
)

// AnnotationAddsToProject, if "true" on a NetworkPolicy, makes its ingress rules an addition to what an
// isolated project admits. Any other NetworkPolicy that selects a Pod replaces those permissions.
const AnnotationAddsToProject = "skein.dev/adds-to-project"

// SealedSuffix follows the name of a service in that of the NetworkPolicy that confines it to its networks, if
// these are all internal.
const SealedSuffix = "-internal"

// ClosedSuffix is like SealedSuffix, for a service with "network_mode: none".
const ClosedSuffix = "-closed"

// LabelOneOffOf replaces the label "app" on a one-off Pod, which must not count as a replica.
const LabelOneOffOf = "compose.skein.dev/one-off-of"

// A Project describes the network of one Compose project.
type Project struct {
	Spec   ProjectSpec   `json:"spec"`
	Status ProjectStatus `json:"status,omitzero"`
}

// ProjectSpec is the part of a Project that apply writes. It is empty for a project that was last applied
// by version 0.7.0.
type ProjectSpec struct {
	// Isolated makes the project's Pods refuse the Pods that share no network with them.
	Isolated bool `json:"isolated,omitempty"`
	// IPv6 is whether apply publishes ports over IPv6. It is nil until the owner has decided.
	IPv6 *bool `json:"ipv6,omitempty"`
	// ClusterAddresses makes the project's Pods see cluster addresses even on a network with a subnet.
	ClusterAddresses bool `json:"clusterAddresses,omitempty"`
	// Networks lists the networks of the project's services, sorted by name.
	Networks []Network `json:"networks,omitempty"`
	// Origin is nil unless the project has moved from Docker.
	Origin *Origin `json:"origin,omitempty"`
	// Inherited has the settings that the services had in Docker without a key in the file, by object name.
	Inherited map[string]Inherited `json:"inherited,omitempty"`
}

// A Network is a network as a project declares it.
type Network struct {
	Name    string       `json:"name"` // Docker's
	Subnet  netip.Prefix `json:"subnet,omitzero"`
	Gateway netip.Addr   `json:"gateway,omitzero"` // valid if Subnet is
	// Addresses maps the object names of services to the addresses that they request: their ipv4_address,
	// or else the one that they had in Docker.
	Addresses map[string]netip.Addr `json:"addresses,omitempty"`
}

// Network returns the entry for a network, or nil.
func (s *ProjectSpec) Network(name string) *Network {
	if i := slices.IndexFunc(s.Networks, func(n Network) bool { return n.Name == name }); i >= 0 {
		return &s.Networks[i]
	}
	return nil
}

// An Origin holds what a move has read from Docker's host.
type Origin struct {
	Node string `json:"node"`
	// HostGateway is the address that host-gateway stands for in extra_hosts.
	HostGateway netip.Addr `json:"hostGateway,omitzero"`
	// RestrictedPorts lists the ports that the host's firewall restricts. Published ports open only on Node.
	// Those of a service on the host network stay closed on any node that has no rule for them.
	RestrictedPorts []Port `json:"restrictedPorts,omitempty"`
	// Relayed means that Docker served the published ports from sockets of the host, so that the firewall's
	// rules for incoming connections applied to them. The relay serves them in the same way on Node.
	Relayed bool `json:"relayed,omitempty"`
}

// Restricts reports whether a port is among RestrictedPorts.
func (o Origin) Restricts(port Port) bool { return slices.Contains(o.RestrictedPorts, port) }

// A Port is a port of one protocol.
type Port struct {
	Number   uint16 `json:"port"`
	Protocol string `json:"protocol"` // TCP or UDP
}

// ProjectStatus is the part of a Project that the cluster writes.
type ProjectStatus struct {
	// Addresses lists the addresses of the services on the networks that have a subnet.
	Addresses []Address `json:"addresses,omitempty"`
	// Members lists the project's Pods, because a node receives only its own. It is empty in a cluster with
	// one node.
	Members []Member `json:"members,omitempty"`
	// ForeignClients lists the latest connections that isolation has refused, or would have.
	ForeignClients []ForeignClient `json:"foreignClients,omitempty"`
}

// An Address is the address of a service on a network.
type Address struct {
	Network string     `json:"network"`
	Service string     `json:"service"`
	Address netip.Addr `json:"address"`
}

// A Member is a group of Pods that belong to one service and are on the same networks.
type Member struct {
	Service  string       `json:"service"`
	Networks []string     `json:"networks"`
	Pods     []netip.Addr `json:"pods"`
}

// A ForeignClient is a workload that has connected to a service with which it shares no network.
type ForeignClient struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"` // of its Compose service, workload or Pod
	Service   string `json:"service"`
	Port      `json:",inline"`
	Refused   bool      `json:"refused,omitempty"`
	LastSeen  time.Time `json:"lastSeen"`
}
