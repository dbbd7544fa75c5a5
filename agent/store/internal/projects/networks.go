package projects

import (
	"maps"
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// CheckSubnets refuses a new subnet of a Compose network whose addresses the cluster needs. Its services
// would hide Pods, Services or nodes from each other.
func (ru *Rules) CheckSubnets(w *request.Write) error {
	known := subnetsOf(w.Old)
	for network, subnet := range subnetsOf(w.Next) {
		if known[network] == subnet {
			continue
		}

		conflict, err := ru.subnetConflict(subnet)
		if err != nil {
			return err
		}
		if conflict != "" {
			return &reject.Error{
				Reason: reject.Refused, Message: "the subnet " + subnet.String() + " of the network " + network + " " + conflict,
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
func (ru *Rules) subnetConflict(subnet netip.Prefix) (string, error) {
	if pods := ru.Ranges.Pods(); subnet.Overlaps(pods) {
		return "overlaps the Pod range " + pods.String(), nil
	}
	if services := ru.Ranges.Services(); subnet.Overlaps(services) {
		return "overlaps the Service range " + services.String(), nil
	}

	for _, row := range ru.Rows().List(object.KindNode, "", "") {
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

// CheckFixedAddresses refuses a new request for an address that another project has requested on the same
// network. The service would silently get another one.
func (ru *Rules) CheckFixedAddresses(w *request.Write) error {
	next := w.Next.(*projectnetwork.ProjectNetwork)
	var old composenet.ProjectSpec
	if stored, exists := w.Old.(*projectnetwork.ProjectNetwork); exists {
		old = stored.Spec
	}

	// A move also requests the addresses that Docker has chosen, and may have reused since an earlier move.
	moved, err := object.DockerProjectOf(ru.Rows(), next.Namespace)
	if err != nil {
		return err
	}
	isInSkein := old.Origin != nil && moved != nil && moved.Phase == dockerproject.Moved
	isMove := next.Spec.Origin != nil && !isInSkein
	if isMove || w.Saved != nil || ru.isCopy(next.Namespace) || w.Set.Apply.Copy.Source != "" {
		return nil
	}

	known := requestsOf(old)
	requested := requestsOf(next.Spec)
	maps.DeleteFunc(requested, func(r addressRequest, _ string) bool { return known[r] != "" })
	if len(requested) == 0 {
		return nil
	}

	for _, row := range ru.Rows().List(object.KindProjectNetwork, "", "") {
		if row.Key.Namespace == next.Namespace || ru.isCopy(row.Key.Namespace) {
			continue
		}
		other, err := object.Decode[projectnetwork.ProjectNetwork](row)
		if err != nil {
			return err
		}

		for _, a := range other.Status.Addresses {
			r := addressRequest{a.Network, a.Address}
			if requested[r] != "" && requestsOf(other.Spec)[r] != "" {
				return reject.Errorf(reject.Refused, "give "+requested[r]+" another ipv4_address",
					"%s on the network %s is already the address of %s in project %s%s", a.Address, a.Network, a.Service, other.Namespace, reject.NothingChanged)
			}
		}
	}
	return nil
}

func (ru *Rules) isCopy(namespace string) bool {
	_, exists := ru.Rows().Get(object.ProjectCopyKey(namespace))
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

// CheckStaysIsolated refuses a change that takes a workload of an isolated project off its networks. Its
// Pods would accept connections from other projects. The CLI of 0.2.0 writes such templates.
//
// A release may do so, because a service can switch to the host's network, and an undo can return to an
// older template. Clients plan a release with a dry run, so those pass too.
func (ru *Rules) CheckStaysIsolated(w *request.Write) error {
	if w.Old == nil || w.By.InOperation || w.Set.DryRun {
		return nil
	}
	if !isOnNetworks(w.Old) || isOnNetworks(w.Next) {
		return nil
	}

	row, exists := ru.Rows().Get(object.ProjectNetworkKey(w.Key.Namespace))
	if !exists {
		return nil
	}
	project, err := object.Decode[projectnetwork.ProjectNetwork](row)
	if err != nil || !project.Spec.Isolated {
		return err
	}
	return reject.Errorf(reject.Refused, "apply the Compose file with the CLI of the cluster's release",
		"the change takes %s/%s off the networks of project %s, so other projects could reach it%s",
		describe.Singular(w.Key), w.Key.Name, w.Key.Namespace, reject.NothingChanged)
}

// isOnNetworks reports whether the isolation of a project applies to the Pods of a workload.
func isOnNetworks(obj object.Object) bool {
	template, _ := object.PodTemplateOf(obj)
	inProject := release.InProject(obj.GetNamespace(), template.Meta.Labels)
	return inProject && template.Meta.Annotations[podspec.AnnotationNetworks] != ""
}
