package store

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
)

// checkSubnets refuses a new subnet of a Compose network whose addresses the cluster needs. Its services
// would hide Pods, Services or nodes from each other.
func (s *Store) checkSubnets(w *write) error {
	known := subnetsOf(w.old)
	for network, subnet := range subnetsOf(w.next) {
		if known[network] == subnet {
			continue
		}

		conflict, err := s.subnetConflict(subnet)
		if err != nil {
			return err
		}
		if conflict != "" {
			return &Error{
				Reason: Refused, Message: "the subnet " + subnet.String() + " of the network " + network + " " + conflict,
				Hint: "give the network another subnet",
			}
		}
	}
	return nil
}

// subnetsOf returns the subnets in an object, by network. obj may be nil.
func subnetsOf(obj object.Object) map[string]netip.Prefix {
	out := map[string]netip.Prefix{}
	switch obj := obj.(type) {
	case *projectnetwork.DockerNetwork:
		out[obj.Spec.Name] = obj.Spec.Subnet
	case *projectnetwork.ProjectNetwork:
		for _, n := range obj.Spec.Networks {
			out[n.Name] = n.Subnet
		}
	}
	return out
}

// subnetConflict completes a sentence about a subnet that the cluster cannot use, or returns "".
func (s *Store) subnetConflict(subnet netip.Prefix) (string, error) {
	if pods := s.cfg.Ranges.Pods(); subnet.Overlaps(pods) {
		return "overlaps the Pod range " + pods.String(), nil
	}
	if services := s.cfg.Ranges.Services(); subnet.Overlaps(services) {
		return "overlaps the Service range " + services.String(), nil
	}

	for _, row := range s.state().List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return "", err
		}
		if addr := networking.NodeIP(n); subnet.Contains(addr) {
			return "overlaps the network of node " + n.Name + ", which has the address " + addr.String(), nil
		}
	}
	return "", nil
}
