package peer

import (
	"context"
	"crypto"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// SignServing issues the certificate that a node presents to API clients. The names in it come from
// the store, not from the node's request. It works only on a voter.
func (s *Server) SignServing(ctx context.Context, node string, key crypto.PublicKey) ([]byte, error) {
	ca, err := s.Cfg.Voting.Authority(ctx)
	if err != nil {
		return nil, fmt.Errorf("open the cluster's CA: %w", err)
	}
	return ca.SignServing(key, node, ServingHosts(s.Cfg.Consensus.Store(), node, s.Cfg.Cluster.Ranges), s.Cfg.Now())
}

// ServingHosts returns the names and addresses for a node's serving certificate.
func ServingHosts(store *state.Store, name string, ranges networking.Ranges) []string {
	var node *corev1.Node
	var service *corev1.Service
	// An object that cannot be decoded contributes no hosts. Its other readers report the error.
	if row, ok := store.Get(state.Key{Kind: object.KindNode, Name: name}); ok {
		node, _ = object.Decode[corev1.Node](row)
	}
	if row, ok := store.Get(state.Key{Kind: object.KindService, Namespace: networking.APIServiceNamespace, Name: networking.APIServiceName}); ok {
		service, _ = object.Decode[corev1.Service](row)
	}
	hosts := networking.APIHosts(node, service, ranges)
	if node == nil {
		return hosts
	}
	advertised, err := netip.ParseAddrPort(node.Annotations[object.AnnotationAdvertise])
	if host := advertised.Addr().Unmap().WithZone("").String(); err == nil && !slices.Contains(hosts, host) {
		hosts = append(hosts, host)
	}
	return hosts
}
