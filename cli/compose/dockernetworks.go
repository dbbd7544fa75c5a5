package compose

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skein-dev/skein/internal/project/composenet"
)

// HostBindingOption is the option of a bridge network that sets the address of the ports that are published
// without one.
const HostBindingOption = bridgeOption + "host_binding_ipv4"

// findDocker returns the first of Docker's networks that matches, or nil.
func (c *converter) findDocker(matches func(composenet.Docker) bool) *composenet.Docker {
	if c.net == nil {
		return nil
	}
	if i := slices.IndexFunc(c.net.docker, matches); i >= 0 {
		return &c.net.docker[i]
	}
	return nil
}

// dockerNetwork returns the record that a move has stored for a network of the file, or nil.
func (c *converter) dockerNetwork(key string) *composenet.Docker {
	name := c.networkName(key)
	if name == composenet.DefaultBridge {
		return c.defaultBridge()
	}
	return c.findDocker(func(d composenet.Docker) bool { return d.Name == name })
}

// origin returns nil unless the project has moved from Docker.
func (c *converter) origin() *composenet.Origin {
	if c.net == nil {
		return nil
	}
	return c.net.Spec.Origin
}

// originBridge returns the default network of the engine from which the project has moved, or nil.
func (c *converter) originBridge() *composenet.Docker {
	origin := c.origin()
	return c.findDocker(func(d composenet.Docker) bool {
		return origin != nil && d.Name == composenet.DefaultBridge && d.Node == origin.Node
	})
}

// defaultBridge returns the network of "network_mode: bridge", or nil. A project that has not moved gets one
// that restricts its ports, if any engine had such a network.
func (c *converter) defaultBridge() *composenet.Docker {
	if c.origin() != nil {
		return c.originBridge()
	}

	found := c.findDocker(func(d composenet.Docker) bool { return d.Name == composenet.DefaultBridge && d.HostIP.IsValid() })
	if found == nil {
		return nil
	}
	return &composenet.Docker{Name: found.Name, HostIP: found.HostIP}
}

// isInternal reports whether a network has no connection to the outside.
func (c *converter) isInternal(key string) bool {
	d := c.dockerNetwork(key)
	wasInternal := d != nil && d.Internal && !c.predatesIsolation()
	return c.project.Networks[key].Internal || wasInternal
}

// isSealed reports whether all networks of a service are internal.
func (c *converter) isSealed(s types.ServiceConfig) bool {
	return len(s.Networks) > 0 && !slices.ContainsFunc(networksOf(s), func(key string) bool { return !c.isInternal(key) })
}

// gatewayNetwork returns the key of the network on which Docker publishes the ports of a service, or "". That
// is the one with the default route: not internal, and first by gw_priority, then by IPv6, then by name.
func (c *converter) gatewayNetwork(s types.ServiceConfig) string {
	keys := slices.DeleteFunc(networksOf(s), c.isInternal)
	if len(keys) == 0 {
		return ""
	}

	priority := func(key string) int { return cmp.Or(s.Networks[key], &types.ServiceNetworkConfig{}).GatewayPriority }
	families := func(key string) int {
		if enabled := c.project.Networks[key].EnableIPv6; enabled != nil && *enabled {
			return 2
		}
		return 1
	}
	return slices.MinFunc(keys, func(a, b string) int {
		return cmp.Or(cmp.Compare(priority(b), priority(a)), cmp.Compare(families(b), families(a)), cmp.Compare(c.networkName(a), c.networkName(b)))
	})
}

// defaultHostIP returns the address of a port that a service publishes without one, or "" for all addresses.
func (c *converter) defaultHostIP(s types.ServiceConfig, at string) string {
	var d *composenet.Docker
	if s.NetworkMode == composenet.DefaultBridge {
		d = c.defaultBridge()
	} else if key := c.gatewayNetwork(s); key != "" {
		d = c.dockerNetwork(key)
		if addr := c.declaredHostIP(key); addr.IsValid() {
			return addr.String()
		}
	}

	switch {
	case d == nil || !d.HostIP.IsValid():
		return ""
	case c.predatesIsolation():
		c.warnUntilFixed(at, "the port opens on all addresses, but Docker's network %s used only %s; put that address, or 0.0.0.0, before the port", d.Name, d.HostIP)
		return ""
	}
	return d.HostIP.String()
}

// declaredHostIP returns the HostBindingOption of a network in the file. It is invalid for all addresses.
func (c *converter) declaredHostIP(key string) netip.Addr {
	text, set := c.project.Networks[key].DriverOpts[HostBindingOption]
	if !set {
		return netip.Addr{}
	}

	addr, err := netip.ParseAddr(text)
	if err != nil {
		c.refuse(c.sources.at("networks", key, "driver_opts", HostBindingOption), "", "%s: %s is not an IP address", HostBindingOption, quote(text))
	}
	if addr == netip.IPv4Unspecified() {
		return netip.Addr{}
	}
	return addr
}

// warnUnsealed names an internal network of Docker that a project from an earlier version treats as open.
func (c *converter) warnUnsealed(key string) {
	if d := c.dockerNetwork(key); d != nil && d.Internal && !c.isInternal(key) {
		c.warnUntilFixed(c.sources.at("networks", key), `the network %s was internal in Docker, but is not in this project; to seal it, `+
			`declare it as "{name: %[1]s, internal: true}"`, d.Name)
	}
}
