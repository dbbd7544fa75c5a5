package movein

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/internal/network/packetfilter"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// readFirewall reads the rules of this host. A failure to do so is part of the result.
func (h *host) readFirewall(ctx context.Context) (plan.Firewall, error) {
	pods, err := h.podRange(ctx)
	if err != nil {
		return plan.Firewall{}, err
	}

	f, err := readRules(ctx, pods)
	switch {
	case !pods.IsValid() && plan.RestrictsDocker(f.IPTables):
		return plan.Firewall{Unreadable: "the agent is too old to apply the rules in DOCKER-USER"}, nil
	case !pods.IsValid():
		return plan.Firewall{}, nil
	case err != nil:
		return plan.Firewall{Unreadable: err.Error()}, nil //nolint:nilerr // the plan reports it
	}
	return f, nil
}

func readRules(ctx context.Context, pods netip.Prefix) (f plan.Firewall, err error) {
	f.Pods = pods
	f.IPTables, err = packetfilter.ReadIPTables(ctx, "iptables")
	if err != nil {
		return f, err
	}
	f.NFTables, err = packetfilter.ReadNFTables(ctx)
	if err != nil {
		return f, err
	}

	// Docker's snap has programs of its own.
	hasIPTablesRules := packetfilter.HasLegacyFilter("iptables") || slices.ContainsFunc(f.NFTables, func(filter packetfilter.Filter) bool { return filter.Has(packetfilter.DockerUser) })
	if len(f.IPTables) == 0 && (hasIPTablesRules || packetfilter.Find("nft") == "") {
		return f, errors.New("iptables is not installed")
	}

	f.IP6Tables, _ = packetfilter.ReadIPTables(ctx, "ip6tables") // it fails on a host without IPv6
	f.Entrances, err = packetfilter.Entrances(f.IPTables)
	return f, err
}

// podRange returns the cluster's Pod range. It is invalid if the node runs version 0.7.0.
func (h *host) podRange(ctx context.Context) (netip.Prefix, error) {
	type node struct {
		Metadata metav1.ObjectMeta
		Status   struct {
			Addresses []struct{ Type, Address string }
		}
	}
	nodes, err := live.ListObjects[node](ctx, h.cluster, &skeinv1.GetRequest{Kind: "nodes"})

	for _, n := range nodes {
		for _, a := range n.Status.Addresses {
			if n.Metadata.Name == h.Node && a.Type == "skein.dev/PodRange" {
				return netip.ParsePrefix(a.Address)
			}
		}
	}
	return netip.Prefix{}, err
}
