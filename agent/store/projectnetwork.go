package store

import (
	"maps"
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/internal/project/composenet"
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

// checkFixedAddresses refuses a new request for an address that another project has requested on the same
// network. The service would silently get another one.
func (s *Store) checkFixedAddresses(w *write) error {
	next := w.next.(*projectnetwork.ProjectNetwork)
	var old composenet.ProjectSpec
	if stored, exists := w.old.(*projectnetwork.ProjectNetwork); exists {
		old = stored.Spec
	}

	// A move also requests the addresses that Docker has chosen, and may have reused since an earlier move.
	isMove := next.Spec.Origin != nil && old.Origin == nil
	if isMove || w.saved != nil || s.isCopy(next.Namespace) || w.batch.apply.Copy.Source != "" {
		return nil
	}

	known := requestsOf(old)
	requested := requestsOf(next.Spec)
	maps.DeleteFunc(requested, func(r addressRequest, _ string) bool { return known[r] != "" })
	if len(requested) == 0 {
		return nil
	}

	for _, row := range s.state().List(object.KindProjectNetwork, "", "") {
		if row.Key.Namespace == next.Namespace || s.isCopy(row.Key.Namespace) {
			continue
		}
		other, err := object.Decode[projectnetwork.ProjectNetwork](row)
		if err != nil {
			return err
		}

		for _, a := range other.Status.Addresses {
			r := addressRequest{a.Network, a.Address}
			if requested[r] != "" && requestsOf(other.Spec)[r] != "" {
				return errorf(Refused, "give "+requested[r]+" another ipv4_address",
					"%s on the network %s is already the address of %s in project %s%s", a.Address, a.Network, a.Service, other.Namespace, nothingChanged)
			}
		}
	}
	return nil
}

func (s *Store) isCopy(namespace string) bool {
	_, exists := s.state().Get(object.ProjectCopyKey(namespace))
	return exists
}

type addressRequest struct {
	network string
	addr    netip.Addr
}

// requestsOf maps the addresses that a project requests to its services.
func requestsOf(spec composenet.ProjectSpec) map[addressRequest]string {
	out := map[addressRequest]string{}
	for _, n := range spec.Networks {
		for service, addr := range n.Addresses {
			out[addressRequest{n.Name, addr}] = service
		}
	}
	return out
}
