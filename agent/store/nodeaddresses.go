package store

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// readableNodes returns the nodes that can be decoded. The others are no reason to reject a write.
func (s *Store) readableNodes() (nodes []*corev1.Node) {
	for _, row := range s.state().List(object.KindNode, "", "") {
		if n, err := object.Decode[corev1.Node](row); err == nil {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// warnReservedAddresses warns about the addresses of a pool that the nodes' networks need.
func (s *Store) warnReservedAddresses(pool *object.AddressPool) []string {
	const maxNamed = 3
	reserved := networking.ReservedAddresses(s.readableNodes())
	var found []string
	for _, addr := range networking.PoolAddresses(pool) {
		if usage := reserved[addr]; usage != "" {
			found = append(found, fmt.Sprintf("%s is %s", addr, usage))
		}
	}
	if len(found) == 0 {
		return nil
	}
	if more := len(found) - maxNamed; more > 0 {
		found = append(found[:maxNamed], fmt.Sprintf("and %d more are in use", more))
	}
	return []string{strings.Join(found, ", ") + "; such addresses are never assigned, so list only unused ones"}
}

// warnUnknownHostAddresses warns about host ports on an address that no node reports.
func (s *Store) warnUnknownHostAddresses(spec *corev1.PodSpec) (out []string) {
	ports := podspec.BoundPorts(spec)
	if len(ports) == 0 {
		return nil
	}
	nodes := s.readableNodes()
	for _, port := range ports {
		if !slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return slices.Contains(networking.OwnAddresses(n), port.Addr()) }) {
			out = append(out, fmt.Sprintf("no node reports the address %s, so port %d answers only if the Pod happens to run on a host with that address; "+
				"select that node", port.Addr(), port.Port()))
		}
	}
	return out
}
