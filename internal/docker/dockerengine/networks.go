package dockerengine

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"github.com/skein-dev/skein/internal/project/composenet"
)

// BridgeDriver is the driver of ordinary networks.
const BridgeDriver = "bridge"

const optionHostBinding = "com.docker.network.bridge.host_binding_ipv4"

// Network returns the network with a name or an ID.
func (c *Client) Network(ctx context.Context, name string) (Network, error) {
	result, err := c.api.NetworkInspect(ctx, name, client.NetworkInspectOptions{})
	return result.Network, c.wrap(err, "inspect Docker network "+name)
}

// Networks returns all networks.
func (c *Client) Networks(ctx context.Context) (networks []Network, _ error) {
	list, err := c.api.NetworkList(ctx, client.NetworkListOptions{})
	if err != nil {
		return nil, c.wrap(err, "list Docker's networks")
	}

	for i := range list.Items {
		found, err := c.Network(ctx, list.Items[i].ID)
		if IsNotFound(err) {
			continue // removed meanwhile
		}
		if err != nil {
			return nil, err
		}
		networks = append(networks, found)
	}
	return networks, nil
}

// DescribeNetwork returns the record of a bridge network of the engine on a node. It has the first subnet
// of each family, and reserves only the auxiliary addresses.
func DescribeNetwork(n Network, node string) composenet.Docker {
	d := composenet.Docker{Name: n.Name, Node: node, Internal: n.Internal, Options: n.Options, Labels: n.Labels}
	if addr, err := netip.ParseAddr(n.Options[optionHostBinding]); err == nil && addr != netip.IPv4Unspecified() {
		d.HostIP = addr
	}

	if i := slices.IndexFunc(n.IPAM.Config, func(pool network.IPAMConfig) bool { return pool.Subnet.Addr().Is6() }); i >= 0 && n.EnableIPv6 {
		d.IPv6Subnet = n.IPAM.Config[i].Subnet.Masked()
	}

	for _, pool := range n.IPAM.Config {
		if !pool.Subnet.Addr().Is4() {
			continue
		}
		d.Subnet = pool.Subnet.Masked()
		d.IPRange = pool.IPRange
		// Some versions omit a gateway that they have chosen themselves.
		d.Gateway = cmp.Or(pool.Gateway, firstAddress(cmp.Or(pool.IPRange.Masked(), d.Subnet), d.Subnet))
		d.Reserved = slices.SortedFunc(maps.Values(pool.AuxAddress), netip.Addr.Compare)
		break
	}
	return d
}

// firstAddress returns the first address that Docker assigns from a range of a subnet.
func firstAddress(pool, subnet netip.Prefix) netip.Addr {
	if pool.Addr() == subnet.Addr() {
		return pool.Addr().Next()
	}
	return pool.Addr()
}

// EnsureNetwork creates the bridge network of a record, unless a network has that name. It reports whether it
// has created one.
func (c *Client) EnsureNetwork(ctx context.Context, d composenet.Docker) (created bool, _ error) {
	if _, err := c.Network(ctx, d.Name); !IsNotFound(err) { // Docker 20.10 accepts a name that exists
		return false, err
	}

	options := client.NetworkCreateOptions{Driver: BridgeDriver, Internal: d.Internal, Options: d.Options, Labels: d.Labels}
	if d.Subnet.IsValid() {
		options.IPAM = &network.IPAM{Driver: "default", Config: []network.IPAMConfig{{Subnet: d.Subnet, Gateway: d.Gateway, IPRange: d.IPRange}}}
		if d.IPv6Subnet.IsValid() {
			options.EnableIPv6 = new(true)
			options.IPAM.Config = append(options.IPAM.Config, network.IPAMConfig{Subnet: d.IPv6Subnet})
		}
	}
	_, err := c.api.NetworkCreate(ctx, d.Name, options)
	if errdefs.IsConflict(err) {
		return false, nil // another client has just created it
	}
	return err == nil, c.wrap(err, "create Docker network "+d.Name)
}

// Reattach connects a stopped container to each of its networks that has been deleted and created again. The
// container refers to the old ID, and would not start.
func (c *Client) Reattach(ctx context.Context, stopped Container) error {
	for _, name := range slices.Sorted(maps.Keys(stopped.NetworkSettings.Networks)) {
		old := stopped.NetworkSettings.Networks[name]
		if old == nil || old.NetworkID == "" || name == composenet.DefaultBridge { // Docker finds that one by name
			continue
		}
		current, err := c.Network(ctx, name)
		if err != nil {
			return err
		}
		if current.ID == old.NetworkID {
			continue
		}

		operation := "connect " + describe(stopped.Name) + " to the network " + name
		if _, err := c.api.NetworkDisconnect(ctx, name, client.NetworkDisconnectOptions{Container: stopped.ID, Force: true}); err != nil {
			return c.wrap(err, operation)
		}
		settings := &network.EndpointSettings{
			IPAMConfig: old.IPAMConfig, Aliases: old.Aliases, Links: old.Links, DriverOpts: old.DriverOpts, GwPriority: old.GwPriority,
		}
		if _, err := c.api.NetworkConnect(ctx, name, client.NetworkConnectOptions{Container: stopped.ID, EndpointConfig: settings}); err != nil {
			return c.wrap(err, operation)
		}
	}
	return nil
}
