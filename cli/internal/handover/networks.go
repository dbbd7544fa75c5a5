package handover

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// Networks returns the records from Docker of a project's networks, and of those with the other names.
func Networks(ctx context.Context, cluster *client.Cluster, namespace string, others ...string) ([]composenet.Docker, error) {
	stored, err := live.Network(ctx, cluster, namespace)
	if client.IsUnimplemented(err) { // 0.7.0 lacks the call
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	return slices.DeleteFunc(stored.Docker, func(d composenet.Docker) bool {
		isUsed := stored.Spec.Network(d.Name) != nil || slices.Contains(others, d.Name)
		return !isUsed || d.Name == composenet.DefaultBridge
	}), nil
}

func (r *remote) Networks(ctx context.Context, namespace string) ([]composenet.Docker, error) {
	return Networks(ctx, r.cluster, namespace)
}

// RestoreNetworks creates the networks that Docker lacks, as after a prune.
func (h *Host) RestoreNetworks(ctx context.Context, records []composenet.Docker) error {
	for _, d := range records {
		if d.Node != h.Node {
			d.Subnet = netip.Prefix{} // this engine may use it for another network
		}
		if _, err := h.Engine.EnsureNetwork(ctx, d); err != nil {
			return err
		}
	}
	return nil
}

// startContainers restores the networks of the projects, and starts their containers.
func (m *Move) startContainers(ctx context.Context) error {
	var errs []error
	for _, p := range m.Group {
		records, err := m.Cluster.Networks(ctx, p.Namespace)
		if err == nil {
			err = m.RestoreNetworks(ctx, records)
		}
		errs = append(errs, err)
	}

	// Those errors matter only if a container lacks its network.
	if err := m.Start(ctx, m.containers()); err != nil {
		return errors.Join(err, firstError(errs))
	}
	return nil
}
