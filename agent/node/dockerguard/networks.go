package dockerguard

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// networksInUse returns the networks of a node's engine that serve projects which Docker does not own.
func networksInUse(store *state.Store, node string) ([]composenet.Docker, error) {
	all, err := object.DockerNetworks(store)
	all = slices.DeleteFunc(all, func(d *projectnetwork.DockerNetwork) bool { return d.Spec.Node != node })
	if len(all) == 0 {
		return nil, err
	}

	var projects []*projectnetwork.ProjectNetwork
	for _, row := range store.List(object.KindProjectNetwork, "", "") {
		p, err := object.Decode[projectnetwork.ProjectNetwork](row)
		if err != nil {
			return nil, err
		}
		record, err := object.DockerProjectOf(store, p.Namespace)
		if err != nil {
			return nil, err
		}
		if record == nil || record.Phase.Owner() != dockerproject.OwnerDocker {
			projects = append(projects, p)
		}
	}
	return projectnetwork.InUse(all, projects, node), nil
}

// readNetworks applies a change of the networks, or of their users.
func (l *loop) readNetworks() {
	used, err := networksInUse(l.cfg.Replica.Store(), l.cfg.Node)
	if err != nil {
		l.log.Error("cannot decode the networks of moved projects", "err", err)
		return
	}
	l.writeBootAddresses(used)

	used = slices.DeleteFunc(used, func(d composenet.Docker) bool { return d.Name == composenet.DefaultBridge })
	l.mu.Lock()
	isSame := slices.EqualFunc(l.networks, used, func(a, b composenet.Docker) bool { return a.Name == b.Name })
	l.networks = used
	l.mu.Unlock()

	if l.isIdle() {
		l.disconnect()
	}
	if !isSame && l.stream != nil {
		l.stream.restore.Notify()
	}
}

// writeBootAddresses makes the gateways of networks exist from the next boot on.
func (l *loop) writeBootAddresses(networks []composenet.Docker) {
	addresses := []netip.Addr{}
	for _, d := range networks {
		if d.Gateway.IsValid() {
			addresses = append(addresses, d.Gateway)
		}
	}
	slices.SortFunc(addresses, netip.Addr.Compare)
	addresses = slices.Compact(addresses)

	isCurrent := l.bootAddresses != nil && slices.Equal(addresses, l.bootAddresses)
	if isCurrent {
		return
	}
	if err := l.cfg.Host.SetBootAddresses(addresses); err != nil {
		l.log.Warn("cannot make the gateways of Docker's networks exist from boot", "err", err)
		return
	}
	l.bootAddresses = addresses
}

// restoreNetworks creates each network in use that the engine lacks, so that Docker gives its subnet to no
// other network. It does so at once, after each signal, and after a failure.
func (g *Guard) restoreNetworks(ctx context.Context, engine *dockerengine.Client, signal <-chan struct{}) {
	defer g.cfg.SubnetsTaken(nil) // no container runs without the engine

	for {
		g.mu.Lock()
		networks := g.networks
		g.mu.Unlock()

		var retry <-chan time.Time
		var taken []string
		for _, d := range networks {
			created, err := engine.EnsureNetwork(ctx, d)
			if created {
				g.log.Info("created a deleted Docker network again", "network", d.Name, "subnet", d.Subnet)
			}
			if err != nil && ctx.Err() == nil {
				g.log.Warn("cannot create a deleted Docker network again", "network", d.Name, "subnet", d.Subnet, "err", err)
				retry = time.After(resync)
			}
			if err != nil && isSubnetTaken(ctx, engine, d) {
				taken = append(taken, d.Name)
			}
		}
		g.cfg.SubnetsTaken(taken)

		select {
		case <-ctx.Done():
			return
		case <-signal:
		case <-retry:
		}
	}
}

// isSubnetTaken reports whether another network of the engine overlaps the subnet of a network.
func isSubnetTaken(ctx context.Context, engine *dockerengine.Client, d composenet.Docker) bool {
	existing, _ := engine.Networks(ctx) // the caller retries
	for _, other := range existing {
		for _, config := range other.IPAM.Config {
			if other.Name != d.Name && config.Subnet.Overlaps(d.Subnet) {
				return true
			}
		}
	}
	return false
}
