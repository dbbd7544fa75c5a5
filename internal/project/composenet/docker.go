package composenet

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"regexp"
	"strings"
)

// DockerKind is the name of the kind that stores a Docker.
const DockerKind = "DockerNetwork"

// DefaultBridge is the name of the network that every engine has.
const DefaultBridge = "bridge"

// A Docker describes a bridge network of a Docker engine from which projects have moved. Only an
// administrator can write it, because it adds an address to the engine's host.
type Docker struct {
	Name string `json:"name"`
	Node string `json:"node"` // whose host has the engine

	Subnet  netip.Prefix `json:"subnet,omitzero"`
	Gateway netip.Addr   `json:"gateway,omitzero"` // valid if Subnet is
	// Reserved lists the addresses of the containers that have stayed in Docker.
	Reserved []netip.Addr `json:"reserved,omitempty"`

	Internal bool `json:"internal,omitempty"`
	// HostIP, if valid, is the address of a port that is published without one.
	HostIP netip.Addr `json:"hostIP,omitzero"`

	// These fields serve only to create the network again.
	IPRange    netip.Prefix      `json:"ipRange,omitzero"`
	IPv6Subnet netip.Prefix      `json:"ipv6Subnet,omitzero"`
	Options    map[string]string `json:"options,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
}

var notInNames = regexp.MustCompile(`[^a-z0-9]+`)

// ObjectName returns the name of the DockerNetwork. The name of a network is unique in the cluster, but
// each engine has its own DefaultBridge.
func (d *Docker) ObjectName() string {
	const maxPrefix = 40

	name := d.Name
	if name == DefaultBridge {
		name += "/" + d.Node
	}
	sum := sha256.Sum256([]byte(name))

	prefix := notInNames.ReplaceAllString(strings.ToLower(name), "-")
	prefix = prefix[:min(len(prefix), maxPrefix)]
	return strings.TrimLeft(fmt.Sprintf("%s-%x", strings.Trim(prefix, "-"), sum[:4]), "-")
}
